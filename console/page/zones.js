// A card for each zone: its members, and its nodes as a map.

import { h } from './dom.js';
import { count, millis, natural, percent, plural, share, tone } from './format.js';
import { go, openHref, viewHref } from './route.js';
import { derived, nodes } from './store.js';
import { badge, facts, link, meter, muted } from './widgets.js';

/** Up to this many nodes in each zone are listed by name. */
const NAMED_MAX = 4;
/** The load at which each shade of the map begins. */
const SHADES = [0, 0.001, 0.25, 0.5, 0.75];

const RESOURCES = { cpu: 'CPU', memory: 'memory', pods: 'pods' };
const fullness = ({ load, allocatable }) => Math.max(...Object.keys(RESOURCES).map((it) => share(load[it], allocatable[it])));

/** Names the resource that a node has the least of left. */
function fullnessLabel(node) {
  const scarcest = Object.keys(RESOURCES).find((it) => share(node.load[it], node.allocatable[it]) === fullness(node));
  return `${percent(fullness(node))} ${RESOURCES[scarcest]}`;
}

const nodesByZone = derived(['Node', 'Pod'], () => {
  const byZone = Map.groupBy(nodes().toSorted((one, other) => natural(one.name, other.name)), (node) => node.zone);
  // One scale for all zones, so that their sizes can be compared.
  const most = Math.max(0, ...[...byZone.values()].map((own) => own.length));
  return new Map([...byZone].map(([zone, own]) => [zone, summarise(own, most)]));
});

function summarise(own, most) {
  const total = (of, resource) => own.reduce((sum, node) => sum + node[of][resource], 0);
  const requested = (resource) => share(total('load', resource), total('allocatable', resource));
  const ready = own.filter((node) => node.ready).length;
  return { own, ready, pods: total('load', 'pods'), cpu: requested('cpu'), memory: requested('memory'), map: most > NAMED_MAX && layOut(own, most) };
}

/** One path for each colour, so that thousands of nodes are a handful of elements. */
function layOut(own, most) {
  const columns = Math.max(16, Math.ceil(Math.sqrt(most * 3.2)));
  const paths = new Map();
  own.forEach((node, place) => {
    const colour = node.status === 'Ready' ? `shade${SHADES.findLastIndex((from) => fullness(node) >= from)}` : tone(node.status);
    paths.set(colour, `${paths.get(colour) ?? ''}M${(place % columns) + 0.2} ${Math.floor(place / columns) + 0.2}h.6v.6h-.6z`);
  });
  return { columns, lines: Math.ceil(own.length / columns), paths: [...paths] };
}

function nodeMap(own, { columns, lines, paths }) {
  const under = ({ currentTarget, clientX, clientY }) => {
    const { left, top, width } = currentTarget.getBoundingClientRect();
    const cell = (offset) => Math.floor((offset * columns) / width);
    return own[cell(clientY - top) * columns + cell(clientX - left)];
  };
  const describe = (node) => (node ? `${node.name}: ${node.status}, ${plural(node.load.pods, 'pod')}, ${percent(fullness(node))} full` : '');
  const props = {
    onclick: (event) => under(event) && go(openHref(under(event))),
    onmousemove: (event) => event.currentTarget.setAttribute('title', describe(under(event))),
  };
  const svg = { viewBox: `0 0 ${columns} ${lines}`, role: 'img', 'aria-label': 'The nodes, shaded by load' };
  return h('.map', props, h('svg', svg, paths.map(([colour, d]) => h('path', { class: colour, d }))));
}

function memberPanel(member) {
  const isUp = tone(member.state) !== 'bad';
  const figures = [
    ['Lag', isUp && member.lag != null ? count(member.lag) : '–'],
    ['To leader', isUp ? millis(member.roundTrip) : '–'],
    ['Fsync p99', isUp ? millis(member.fsync) : '–'],
  ];
  return h('.member', { class: tone(member.state), 'data-member': member.name },
    h('.line', h('strong', member.name), h('span.muted.grow', member.address), badge(member.state)),
    facts(figures));
}

function nodePanel(zone, { own, ready, pods, cpu, memory, map }) {
  const named = (node) => h('li.line', h('span.grow', link(node)), node.status === 'Ready' ? meter(fullness(node), fullnessLabel(node)) : badge(node.status));
  const tally = h('a', { href: viewHref('nodes', `zone:${zone}`), class: ready < own.length && 'bad' }, `${count(ready)} of ${plural(own.length, 'node')} ready`);
  return h('.nodes',
    h('.line', h('span.grow', tally), muted(plural(pods, 'pod'))),
    map ? nodeMap(own, map) : h('ul.named', own.map(named)),
    facts([['CPU requested', meter(cpu)], ['Memory requested', meter(memory)]]));
}

export function zones(members) {
  const byZone = nodesByZone();
  const names = [...new Set([...members.map((member) => member.zone), ...byZone.keys()])].sort(natural);
  const zoneCard = (zone) =>
    h('section.card.zone',
      h('header', h('h2', zone ? [muted('Zone '), zone] : 'No zone')),
      h('.members', members.filter((member) => member.zone === zone).map(memberPanel)),
      byZone.has(zone) && nodePanel(zone, byZone.get(zone)));
  return h('.zones', names.map(zoneCard));
}
