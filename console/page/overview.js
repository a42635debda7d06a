// The first view: is the cluster well, and if not, where to look.

import { h } from './dom.js';
import { clusters } from './federation.js';
import { count, isTrouble, plural, severity } from './format.js';
import { replace, route, viewHref } from './route.js';
import { WORKLOADS, derived, events, get, isActive, rows, size, workloads } from './store.js';
import { rates, timeline } from './timeline.js';
import { badge, card, empty, entry, eventEntry, keepsScroll, link, list, muted, prose, watchNotice } from './widgets.js';
import { zones } from './zones.js';

const ENTRIES_SHOWN = 6;
/** Entries that one click adds to those that need attention. */
const ENTRIES_ADDED = 250;
const DOWN = ['dead', 'unreachable', 'not started'];
/** Seconds over which the rate of writes is averaged. */
const RATE_WINDOW = 5;
const JUDGED = ['Cluster', 'Node', 'Placement', 'ClusterPlacement', 'ServiceExport', ...WORKLOADS, 'Pod', 'Service', 'PersistentVolumeClaim'];

const troubles = derived(JUDGED, () =>
  JUDGED.flatMap(rows).filter((row) => isTrouble(row.status)).sort((one, other) => severity(one.status) - severity(other.status)));

const readiness = derived(['Node', 'Pod', 'Cluster', ...WORKLOADS], () => {
  const tally = (all, isWell = (row) => row.ready) => [all.filter(isWell).length, all.length];
  return {
    Node: tally(rows('Node')),
    Pod: tally(rows('Pod').filter(isActive)),
    Cluster: tally(rows('Cluster')),
    Deployment: tally(workloads(), (row) => !isTrouble(row.status)),
  };
});

const isUnwell = ({ state }) => isTrouble(state) || DOWN.includes(state);

/** The state of the control plane in a few words, and its colour. */
export function verdict({ lost, outdated, refusal, members, hasQuorum, leader, warnings }) {
  const down = members.filter(isUnwell);
  if (lost) return ['bad', 'No member answers'];
  if (refusal && outdated) return ['bad', 'Out of date'];
  if (refusal) return ['idle', 'Members not shown'];
  if (!hasQuorum) return ['bad', 'No quorum'];
  if (!members.some((member) => member.name === leader && member.state === 'leader')) return ['bad', 'No leader in reach'];
  if (down.length > 0) return ['warn', down.length === 1 ? `Member ${down[0].name} is ${down[0].state}` : `${down.length} members are not healthy`];
  if (outdated) return ['warn', 'Out of date'];
  if (warnings.length > 0) return ['warn', `Quorum is healthy, with ${warnings.length === 1 ? 'a warning' : `${warnings.length} warnings`}`];
  return ['good', 'Quorum is healthy'];
}

function refusalAdvice([code, message]) {
  if (code === 404) return 'This API server is not Quorate, and does not report its members.';
  if (code === 401) return 'The cluster rejects the credentials. Start the console again with a valid kubeconfig.';
  return `${message}. An administrator can bind the ClusterRole quorate:member-reader.`;
}

const figure = (label, value, id) => h('.figure', h('span.label', label), h('span.value', { id }, value));

function tallyFigure(label, table, view) {
  const [well, all] = readiness()[table];
  const value = get('watches', table) && all === 0 ? '–' : [h('span', { class: well < all && 'warn' }, count(well)), h('small', ` / ${count(all)}`)];
  return h('a.figure', { href: viewHref(view) }, h('span.label', label), h('span.value', { id: `ready-${view}` }, value));
}

/** The verdict on the control plane, unless that would be green above objects in trouble. */
function overall(quorum) {
  const [colour, words] = verdict(quorum);
  const { length } = troubles();
  return colour === 'good' && length > 0 ? ['warn', `${words}, but ${plural(length, 'object')} need${length === 1 ? 's' : ''} attention`] : [colour, words];
}

function headline(quorum, samples, isHub) {
  const [colour, words] = overall(quorum);
  const recent = rates(samples.slice(-RATE_WINDOW - 1));
  const rate = recent.reduce((sum, point) => sum + point.rate, 0) / Math.max(1, recent.length);
  const up = quorum.members.filter((member) => !DOWN.includes(member.state)).length;
  const below = quorum.refusal ? refusalAdvice(quorum.refusal) : `${up} of ${plural(quorum.members.length, 'member')} up · revision ${count(quorum.revision)}`;
  return h('section.headline',
    h('.verdict', h('h1', { class: colour, id: 'verdict', role: 'status' }, words), h('p.muted.number', below)),
    !quorum.refusal && h('.figures', figure('Leader', (quorum.hasQuorum && quorum.leader) || 'none', 'leader'), figure('Term', count(quorum.term), 'term'), figure('Writes/s', count(Math.round(rate)))),
    h('.figures',
      isHub ? tallyFigure('Clusters', 'Cluster', 'federation') : tallyFigure('Nodes', 'Node', 'nodes'),
      tallyFigure('Workloads', 'Deployment', 'workloads'),
      !isHub && tallyFigure('Pods', 'Pod', 'pods')));
}

function attention(members) {
  const down = members.filter(isUnwell).map(({ name, state }) => ({ table: 'Member', name, status: state }));
  const all = [...down, ...troubles()];
  const item = (row) => entry([muted(`${row.table.toLowerCase()} `), row.key ? link(row, row.key) : row.name], badge(row.status), row.message);
  const nothing = watchNotice('Pod') ?? empty('Nothing is failing or waiting.');
  const shown = Number(route().shown) || ENTRIES_SHOWN;
  const more = (label) => h('button.small', { onclick: () => replace({ shown: String(shown + ENTRIES_ADDED) }) }, label);
  return card('Needs attention', all.length > 0 && count(all.length), h('div', { id: 'attention' }, all.length > 0 ? list(all, shown, item, more) : nothing));
}

function recentEvents() {
  const content = size('Event') > 0 ? list(events().slice(0, ENTRIES_SHOWN), ENTRIES_SHOWN, eventEntry) : (watchNotice('Event') ?? empty('No events.'));
  return card('Recent events', h('a', { href: viewHref('events') }, 'All events'), content);
}

export function overview() {
  const [quorum, history, isHub] = ['quorum', 'timeline', 'hub'].map((key) => get('console', key));
  const { namespace } = get('console', 'about');
  return h('.page', { id: 'focus', tabindex: -1, ...keepsScroll() },
    headline(quorum, history.samples, isHub),
    h('.stack',
      quorum.members.length > 0 && !quorum.hasQuorum && h('p.notice.bad', 'Nothing can be written, and objects are shown as they last were. Start the members that are down.'),
      quorum.warnings.map((warning) => h('p.notice.warn', prose(warning))),
      namespace && size('Node') > 0 && h('p.notice.idle', `The load of nodes counts only the pods of the namespace ${namespace}.`)),
    isHub && clusters(),
    zones(quorum.members),
    quorum.members.length > 0 && timeline(quorum.members, history),
    h('.split', attention(quorum.members), recentEvents()));
}
