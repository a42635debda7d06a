// The frame of the page. It is drawn from the store and the route, whenever either changes.

import { panel } from './detail.js';
import { h, patch } from './dom.js';
import { federation } from './federation.js';
import { duration } from './format.js';
import { help, listen, showHelp } from './keys.js';
import { claimsView, eventsView, nodesView, podsView, servicesView, workloadsView } from './lists.js';
import { overview, verdict } from './overview.js';
import { route, tabHref, viewHref } from './route.js';
import { get, link, redraw, start } from './store.js';
import { restoreTheme, toggleTheme } from './theme.js';
import { empty, prose } from './widgets.js';

/** Ages advance even when nothing else does. */
const TICK_MS = 1000;
const CLUSTER_VIEWS = {
  overview, nodes: nodesView, workloads: workloadsView, pods: podsView, events: eventsView, services: servicesView, claims: claimsView,
};
const HUB_VIEWS = { overview, federation, workloads: workloadsView, events: eventsView, services: servicesView };

const views = () => (get('console', 'hub') ? HUB_VIEWS : CLUSTER_VIEWS);

/** Why what is shown is out of date, if it is. */
function outage(quorum) {
  if (link.state === 'closed') return 'This page has lost `quorate console`. If it was restarted, open the new URL that it printed.';
  if (quorum?.lost) return `No member answers (${quorum.lost}). This is the last known state; the console keeps trying.`;
  if (!quorum?.outdated) return null;
  const cause = quorum.refusal?.[0] === 401 ? 'the cluster rejects the credentials' : `${quorum.via} is not ready`;
  return `The objects may be out of date: for ${duration(quorum.outdated)}, ${cause}.`;
}

function bar(current, quorum, isStale) {
  const about = get('console', 'about');
  const tab = (name) => h('a', { href: tabHref(name), 'aria-current': name === current ? 'page' : null }, name);
  const [colour, words] = quorum ? verdict(quorum) : ['idle', 'Connecting'];
  const state = isStale ? 'Disconnected' : colour === 'good' || colour === 'idle' ? 'Live' : words;
  return h('header.top',
    h('a.brand', { href: viewHref('overview') }, h('img', { src: 'icon.svg', alt: '' }), 'Quorate'),
    h('span.context', about?.title, about?.namespace && ` / ${about.namespace}`),
    h('nav', { 'aria-label': 'Views' }, Object.keys(views()).map(tab)),
    h('span.grow'),
    quorum && !isStale && h('span.muted.via', 'via ', h('span', { id: 'via' }, quorum.via)),
    h('span.badge', { id: 'link', class: isStale ? 'bad' : colour }, quorum || isStale ? state : words),
    h('button.icon', { id: 'theme', onclick: toggleTheme, 'aria-label': 'Switch between light and dark', title: 'Light or dark (t)' }, h('span.contrast')),
    h('button.icon', { onclick: showHelp, 'aria-label': 'Show the keys', title: 'Keys (?)' }, '?'));
}

let place = null;

/** Focus follows navigation, and otherwise stays where the user has put it. */
function moveFocus(view, open) {
  const target = document.getElementById(open ? 'panel' : 'focus');
  if (!target || place === `${view} ${open}`) return;
  place = `${view} ${open}`;
  target.focus({ preventScroll: true });
}

function draw() {
  const { view: wanted, open } = route();
  const view = Object.hasOwn(views(), wanted) ? wanted : 'overview';
  const quorum = get('console', 'quorum');
  const problem = outage(quorum);
  const isLost = link.state === 'closed' || Boolean(quorum?.lost);
  // The overview keeps its colours while a member answers, because the states of the members are current.
  const isGrey = isLost || (problem && (view !== 'overview' || quorum.refusal));
  patch(document.getElementById('app'), [
    bar(view, quorum, isLost),
    h('div', { role: 'alert' }, problem && h('p.outage', prose(problem))),
    h('.workspace', { class: isGrey && 'stale' },
      h('main', { key: view }, quorum ? views()[view]() : empty('Connecting…')),
      quorum && panel(open)),
    help(),
  ]);
  document.title = `${get('console', 'about')?.title ?? 'Console'} · Quorate`;
  moveFocus(view, open);
}

restoreTheme();
listen(() => Object.keys(views()));
addEventListener('hashchange', redraw);
addEventListener('resize', redraw);
setInterval(redraw, TICK_MS);
start(draw);
