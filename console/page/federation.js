// A hub's view: member clusters, where each namespace is placed, and where each cluster sends a service's traffic.

import { h } from './dom.js';
import { count, natural, plural, severity, share } from './format.js';
import { derived, get, keyOf, rows } from './store.js';
import { badge, card, empty, facts, keepsScroll, link, meter, muted, reference, watchNotice } from './widgets.js';

/** Of placements and of services; those with a problem come first. */
const ROWS_SHOWN = 200;

const byName = (one, other) => natural(one.key, other.key);
const worstFirst = (one, other) => severity(one.status) - severity(other.status) || byName(one, other);
const members = derived(['Cluster'], () => rows('Cluster').sort(byName));
const sum = (items, field) => items.reduce((total, item) => total + (item[field] ?? 0), 0);

const requested = ({ allocatable, free }, resource) => share(allocatable[resource] - free[resource], allocatable[resource]);

/** The hub keeps the last figures of a cluster that it has lost. */
export const load = (row) => (row.ready ? [['CPU requested', meter(requested(row, 'cpu'))], ['Memory requested', meter(requested(row, 'memory'))]] : []);

export function clusters() {
  const cluster = (row) =>
    h('section.card.cluster', { class: !row.ready && 'down', 'data-cluster': row.name },
      h('header', h('h2', muted('Cluster '), link(row)), badge(row.status)),
      h('p.message', { title: row.message }, row.message || [row.region, row.mode, `${count(row.readyNodes)} of ${plural(row.nodes, 'node')} ready`].filter(Boolean).join(' · ')),
      facts(load(row)));
  const nothing = watchNotice('Cluster') ?? empty('No member clusters. Add one with `quorate federation join`.');
  return members().length > 0 ? h('.zones', members().map(cluster)) : h('.card', nothing);
}

function grid(id, headings, all, line) {
  const more = all.length > ROWS_SHOWN && empty(`and ${count(all.length - ROWS_SHOWN)} more`);
  const head = h('thead', h('tr', headings.map((heading) => h('th', { scope: 'col' }, heading))));
  return h('.sheet', h('table', { id }, head, h('tbody', all.slice(0, ROWS_SHOWN).map((row) => h('tr', line(row).map((cell) => h('td', cell)))))), more);
}

const status = (row) => [badge(row.status), row.message && h('p.message', { title: row.message }, row.message)];

/** One for each placement and namespace; a placement without a decision has one too. */
const placed = derived(['Placement', 'ClusterPlacement', 'PlacementDecision'], () => {
  const decisions = Map.groupBy(rows('PlacementDecision'), (decision) => keyOf(decision.placement));
  const all = [...rows('Placement'), ...rows('ClusterPlacement')].sort(worstFirst);
  return all.flatMap((placement) => (decisions.get(placement.key) ?? [null]).map((decision) => ({ placement, decision })));
});

function placements() {
  const site = (decision) => ({ cluster, state, message }) => {
    const copies = decision.copies.filter((copy) => copy.cluster === cluster && copy.replicas != null);
    const replicas = copies.length > 0 && h('span.number', `${sum(copies, 'readyReplicas')}/${sum(copies, 'replicas')}`);
    return h('span.chip', { title: message }, h('strong', cluster), replicas, badge(state));
  };
  const line = ({ placement, decision }) => [
    link(placement), decision?.namespace || placement.namespace || muted('cluster-scoped'), muted(placement.strategy), status(placement),
    h('.chips', decision?.clusters.map(site(decision))), muted(decision?.reason),
  ];
  const headings = ['Placement', 'Namespace', 'Strategy', 'Status', 'Clusters and ready replicas', 'Last change'];
  const nothing = watchNotice('Placement') ?? empty('No placements. Place a namespace with `quorate federation place`.');
  return card('Placements', '', placed().length > 0 ? grid('placements', headings, placed(), line) : nothing);
}

/** Absent while no placement has a staged rollout. */
function rollouts() {
  const staged = placed().filter(({ decision }) => decision?.stages.length > 0);
  const stage = ({ name, state, clusters }, index) => [
    index > 0 && muted('→'),
    h('span.chip', { title: clusters.join(', '), 'data-stage': name }, h('strong', name), muted(plural(clusters.length, 'cluster')), badge(state)),
  ];
  const line = ({ placement, decision }) => [link(placement), decision.namespace, h('span.number', count(decision.revision)), h('.chips', decision.stages.flatMap(stage))];
  return staged.length > 0 && card('Rollouts', '', grid('rollouts', ['Placement', 'Namespace', 'Revision', 'Stages'], staged, line));
}

/** Exports of the hub, and those made directly in a member, which only their routes reveal. */
const services = derived(['ServiceExport', 'Route'], () => {
  const routes = Map.groupBy(rows('Route'), keyOf);
  const keys = new Set([...rows('ServiceExport').map(keyOf), ...routes.keys()]);
  const service = (key) => ({ key, status: 'Ready', ...get('ServiceExport', key), routes: routes.get(key) ?? [] });
  return [...keys].map(service).sort(worstFirst);
});

function routesFrom([from, own]) {
  const target = ([to, slices]) => {
    // An endpoint is in one slice for each set of ports, so it is counted for the port that uses it most.
    const byPorts = [...Map.groupBy(slices, (slice) => slice.ports.join()).values()];
    const [inUse, endpoints] = ['inUse', 'endpoints'].map((field) => Math.max(...byPorts.map((alike) => sum(alike, field))));
    // Any node port leads to all pods behind it.
    const { pods } = slices[0];
    return h('span.chip', { class: inUse > 0 ? 'used' : 'unused' }, h('strong', to), inUse > 0 ? plural(pods ?? inUse, 'endpoint') : `${count(pods ?? endpoints)} unused`);
  };
  const targets = [...Map.groupBy(own, (route) => route.to)].sort(([one], [other]) => natural(one, other));
  const isKnown = get('Cluster', from)?.ready;
  return h('.chips.route', { 'data-from': from }, h('span.from', from), muted('→'), isKnown ? targets.map(target) : muted('unknown: the hub does not reach this cluster'));
}

function serviceRoutes() {
  const line = (service) => {
    const byImporter = [...Map.groupBy(service.routes, (route) => route.from)].sort(([one], [other]) => natural(one, other));
    return [reference('ServiceExport', service.key, service.key), status(service), byImporter.length > 0 ? byImporter.map(routesFrom) : muted('none')];
  };
  const nothing = watchNotice('ServiceExport') ?? empty('No exported services. Export one with `quorate federation export`.');
  const content = services().length > 0 ? grid('routes', ['Service', 'Status', 'Clients in → endpoints in'], services(), line) : nothing;
  return card('Service routes', '', h('div', services().length > 0 && watchNotice('Route')), content);
}

export const federation = () => h('.page', { id: 'focus', tabindex: -1, ...keepsScroll() }, clusters(), placements(), rollouts(), serviceRoutes());
