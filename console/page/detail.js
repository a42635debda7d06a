// The panel of one object.

import { h } from './dom.js';
import { load as clusterLoad } from './federation.js';
import { age, bytes, clock, cores, count, natural, severity, share } from './format.js';
import { replicas } from './lists.js';
import { detailOf, logOf, releaseAll, releaseLog, releaseWhy, whyOf } from './lookup.js';
import { closeHref, replace, route, viewHref } from './route.js';
import { WORKLOADS, derived, events, get, isAbout, keyOf, newestFirst, nodes, ownersOf, redraw, rows, subjectOf } from './store.js';
import { badge, empty, entry, eventEntry, facts, link, list, meter, muted, reference, subjectLink, watchNotice } from './widgets.js';

const PODS_SHOWN = 25;
const EVENTS_SHOWN = 25;
/** Within this many pixels of its end, a log scrolls along. */
const LOG_END = 24;

/** What the open panel remembers beside the route. */
let chosen = { open: '' };

const section = (id, title, ...content) => h('section', { id, key: id }, h('h3', title), ...content);
const choose = (changes) => {
  chosen.isScrolledUp = false;
  replace(changes);
};

const podsOf = derived(['Pod', 'Job'], ({ table, namespace, name }) => {
  const belongs = table === 'Node' ? (pod) => pod.node === name : (pod) => pod.namespace === namespace && ownersOf(pod).includes(`${table}/${name}`);
  return rows('Pod').filter(belongs).sort((one, other) => severity(one.status) - severity(other.status) || natural(one.key, other.key));
});

function ownerLink({ owner, namespace }) {
  const [kind, name] = owner?.split('/') ?? [];
  return owner && reference(kind, keyOf({ namespace, name }), `${kind.toLowerCase()}/${name}`);
}

function summary(row, { address, version, usage }) {
  if (row.table === 'Node') {
    const { load, allocatable } = nodes().find((node) => node.name === row.name);
    const gauge = (amounts, resource, unit) =>
      amounts && meter(share(amounts[resource], allocatable[resource]), `${unit(amounts[resource])} of ${unit(allocatable[resource])}`);
    return [
      ['CPU requested', gauge(load, 'cpu', cores)], ['Memory requested', gauge(load, 'memory', bytes)],
      ['CPU used', gauge(usage, 'cpu', cores)], ['Memory used', gauge(usage, 'memory', bytes)],
      ['Pods', gauge(load, 'pods', count)], ['Zone', row.zone], ['Address', address], ['Version', version],
    ];
  }
  if (row.table === 'Pod') {
    const amount = (resource, unit) => [usage && `${unit(usage[resource])} used`, row[resource] && `${unit(row[resource])} requested`].filter(Boolean).join(', ');
    return [
      ['Node', row.node && reference('Node', row.node, row.node)], ['Controlled by', ownerLink(row)], ['Address', address],
      ['Restarts', row.restarts], ['CPU', amount('cpu', cores)], ['Memory', amount('memory', bytes)],
    ];
  }
  if (row.table === 'Cluster') {
    return [
      ...clusterLoad(row), ['Nodes ready', row.ready ? `${row.readyNodes}/${row.nodes}` : 'unknown'],
      ['Region', row.region], ['Mode', row.mode], ['Version', row.version],
    ];
  }
  if (row.table === 'Service') return [['Type', row.type], ['Cluster IP', row.address], ['External', row.external], ['Ports', row.ports]];
  if (row.table === 'PersistentVolumeClaim') return [['Size', row.size], ['Class', row.class], ['Access', row.modes], ['Volume', row.volume], ['Last backup', row.backedUp && `${age(row.backedUp)} ago`]];
  if (!WORKLOADS.includes(row.table)) return [['Strategy', row.strategy]];
  return [[row.schedule ? 'Schedule' : 'Ready', replicas(row)], ['Images', row.images], ['Controlled by', ownerLink(row)]];
}

function why(pod) {
  if (pod?.status !== 'Pending' || pod.node) return releaseWhy();
  const { value, error, time } = whyOf(pod);
  const again = h('button.small', { onclick: () => (releaseWhy(), redraw()) }, 'Ask again');
  return section('why', [h('span.grow', 'Why it is pending', time && muted(` as of ${clock(time)}`)), again], error ? h('p.notice.warn', error) : h('pre', value ?? 'Running the scheduler’s rules…'));
}

function podList(row, pods) {
  const item = (pod) => entry([link(pod), ' ', muted(row.table === 'Node' ? pod.namespace : pod.node)], badge(pod.status));
  const filter = row.table === 'Node' ? `node:${row.name}` : `namespace:${row.namespace} owner:${row.table}/${row.name}`;
  const more = (label) => h('a', { href: viewHref('pods', filter) }, label);
  return section('pods', `Pods (${count(pods.length)})`, pods.length > 0 ? list(pods, PODS_SHOWN, item, more) : empty('None.'));
}

/** On a hub: the workload's copies in the member clusters. */
function copies(row) {
  const object = `${row.table.toLowerCase()}.${row.table.endsWith('Job') ? 'batch' : 'apps'}/${row.name}`;
  const decisions = rows('PlacementDecision').filter((decision) => decision.namespace === row.namespace);
  const all = decisions.flatMap((decision) => decision.copies).filter((copy) => copy.object === object);
  const item = ({ cluster, replicas: wanted, readyReplicas, state, message }) =>
    entry([reference('Cluster', cluster, cluster), ' ', wanted != null && muted(`${readyReplicas ?? 0}/${wanted} ready`)], badge(state), message);
  return section('copies', 'Copies', all.length > 0 ? list(all, all.length, item) : empty('It is not placed in any cluster.'));
}

function picker(label, options, value, pick) {
  const option = (name) => h('option', { selected: name === value ? '' : null, key: name }, name);
  return options.length > 1 && h('select', { 'aria-label': label, onchange: ({ target }) => pick(target.value) }, options.map(option));
}

/** Of one of these pods. They are assumed to have the same containers, as those of a workload do. */
function logs(pods, containers) {
  const started = pods.filter((pod) => pod.node).slice(0, PODS_SHOWN);
  const pod = started.find(({ name }) => name === (route().pod || chosen.pod)) ?? started[0];
  if (!pod || containers.length === 0) return releaseLog();
  chosen.pod = pod.name;
  const container = containers.includes(route().container) ? route().container : containers[0];
  const previous = pod.restarts > 0 && Boolean(route().previous);
  const { value, error } = logOf(pod, container, previous);
  const pre = {
    id: 'log', tabindex: 0, 'aria-label': `Log of ${pod.name}`,
    onscroll: ({ target }) => (chosen.isScrolledUp = target.scrollHeight - target.scrollTop - target.clientHeight > LOG_END),
    after: (element) => chosen.isScrolledUp || (element.scrollTop = element.scrollHeight),
  };
  const controls = [
    picker('Pod', started.map(({ name }) => name).sort(natural), pod.name, (name) => choose({ pod: name })),
    picker('Container', containers, container, (name) => choose({ container: name })),
    pod.restarts > 0 && h('button.small', { 'aria-pressed': previous, onclick: () => choose({ previous: previous ? '' : '1' }) }, 'Previous run'),
  ];
  return section('logs', [h('span.grow', 'Logs'), controls],
    error && h('p.notice.warn', error),
    (value || !error) && h('pre.log', pre, value || muted(value === null ? 'Loading…' : 'The log is empty.')));
}

/** The object's own events, and recent warnings about its pods and ReplicaSets; their routine events would drown the rest. */
function eventList(row, pods, detail) {
  const parts = new Set([row, ...pods]);
  const isShown = (event) => isAbout(event, row) || (event.type === 'Warning' && parts.has(subjectOf(event)));
  const known = [...Object.entries(detail.events ?? {}).map(([key, event]) => ({ ...event, key })), ...events()];
  const byKey = new Map(known.filter(isShown).map((event) => [event.key, event]));
  const all = [...byKey.values()].sort(newestFirst);
  return section('events', 'Events', all.length > 0 ? list(all, EVENTS_SHOWN, eventEntry) : empty(detail.eventsError ?? 'None.'));
}

const exitText = ({ code, reason }) => `Last exit code: ${code}${reason ? ` (${reason})` : ''}`;

function extras({ labels }, { conditions = [], taints = [], containers = [] }) {
  const chips = (id, title, texts) => texts.length > 0 && section(id, title, h('.chips', texts.map((text) => h('code.chip', text))));
  const all = (id, title, items, item) => items.length > 0 && section(id, title, list(items, items.length, item));
  return [
    all('containers', 'Containers', containers, ({ name, image, status, exit }) => entry([h('strong', name), ' ', muted(image)], badge(status), exit && exitText(exit))),
    all('conditions', 'Conditions', conditions, ({ type, status, reason, message }) => entry([h('strong', type), ' ', muted(reason)], status, message)),
    chips('taints', 'Taints', taints),
    chips('labels', 'Labels', Object.entries(labels ?? {}).map(([key, value]) => `${key}=${value}`)),
  ];
}

function manifest({ yaml }) {
  const isShown = Boolean(route().yaml);
  const toggle = h('button.small', { 'aria-expanded': String(isShown), onclick: () => replace({ yaml: isShown ? '' : '1' }) }, isShown ? 'Hide' : 'Show');
  return yaml && section('yaml', [h('span.grow', 'YAML'), toggle], isShown && h('pre', { tabindex: 0 }, yaml));
}

function eventContent(event) {
  const detail = detailOf(event).value ?? {};
  return [
    h('p.notice', { id: 'message' }, detail.message ?? event.message),
    facts([['Object', subjectLink(event)], ['Namespace', event.namespace], ['Count', event.count], ['Age', age(event.time)]]),
    manifest(detail),
  ];
}

/** Why the console has no such object. */
function absence(table, key) {
  const { namespace } = get('console', 'about');
  if (namespace && key.includes('/') && !key.startsWith(`${namespace}/`)) return empty(`This console shows only the namespace ${namespace}.`);
  if (table === 'Event') return watchNotice(table) ?? empty('It is not among the newest events.');
  return watchNotice(table) ?? empty(get('console', 'kinds').includes(table) ? 'It does not exist, or no longer does.' : 'The console does not show this kind.');
}

function content(row) {
  if (row.table === 'Event') return eventContent(row);
  const { value, error } = detailOf(row);
  const detail = value ?? {};
  const [isWorkload, isPod, isHub] = [WORKLOADS.includes(row.table), row.table === 'Pod', get('console', 'hub')];
  const hasPods = row.table === 'Node' || (isWorkload && !isHub);
  const pods = hasPods ? podsOf({ table: row.table, namespace: row.namespace, name: row.name }) : [];
  const own = isPod ? [row] : isWorkload ? pods : [];
  return [
    row.message && h('p.notice.warn', row.message),
    error && h('p.notice.warn', error),
    facts([...summary(row, detail), ['Namespace', row.namespace], ['Age', age(row.created)]]),
    why(isPod ? row : null),
    hasPods && podList(row, pods),
    isWorkload && isHub && copies(row),
    logs(own, detail.containerNames ?? []),
    eventList(row, isWorkload ? pods : [], detail),
    extras(row, detail),
    manifest(detail),
  ];
}

/** `open` is `KIND/KEY`, or empty. */
export function panel(open) {
  if (open !== chosen.open) {
    chosen = { open };
    releaseAll();
  }
  if (!open) return null;
  const [table] = open.split('/');
  const key = open.slice(table.length + 1);
  const row = get('console', 'kinds').includes(table) ? get(table, key) : null;
  if (!row) releaseAll();
  return h('aside', { id: 'panel', key: open, tabindex: -1, 'aria-label': `${table} ${key}` },
    h('header', h('.grow', h('span.label', table), h('h2', row?.reason ?? row?.name ?? key)), row && badge(row.status ?? row.type), h('a.icon', { href: closeHref(), 'aria-label': 'Close', title: 'Close (Esc)' }, '×')),
    row ? content(row) : absence(table, key));
}
