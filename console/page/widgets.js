// Small parts that several views use.

import { h } from './dom.js';
import { age, count, percent, tone } from './format.js';
import { openHref, replace, route } from './route.js';
import { get, subjectOf } from './store.js';

/** A state is always spelled out; its colour only repeats it. */
export const badge = (state) => h('span.badge', { class: tone(state) }, state);
export const muted = (...content) => h('span.muted', ...content);
/** Shows what is between backticks as code. */
export const prose = (text) => text.split('`').map((part, index) => (index % 2 ? h('code', part) : part));
export const empty = (message) => h('p.empty', prose(message));
export const link = (row, label = row.name) => h('a', { href: openHref(row) }, label);

/** A link if the object is known, else its label. */
export function reference(table, key, label) {
  const row = get(table, key);
  return row ? link(row, label) : h('span', label);
}

export function meter(fraction, label = percent(fraction)) {
  const bar = h('span.bar', { class: fraction >= 0.9 && 'warn', vars: { fill: Math.min(fraction, 1) } });
  return h('span.meter', bar, h('span.number', label));
}

export const card = (title, aside, ...content) => h('section.card', h('header', h('h2', title), muted(aside)), ...content);

/** Pairs of label and value; those without a value are left out. */
export function facts(pairs) {
  const shown = pairs.filter(([, value]) => value || value === 0);
  return h('dl.facts', shown.map(([label, value]) => h('div', h('dt', label), h('dd', value))));
}

/** The first `limit` items, and a line for the rest. */
export function list(items, limit, item, more = (label) => label) {
  const rest = items.length > limit && h('li.more', more(`and ${count(items.length - limit)} more`));
  return h('ul.list', items.slice(0, limit).map(item), rest);
}

/** An object with its state, and below them a message. */
export const entry = (subject, state, message) =>
  h('li', h('.line', h('span.grow', subject), state), message && h('p.message', { title: message }, message));

export function subjectLink(event) {
  const [subject, label] = [subjectOf(event), `${event.kind.toLowerCase()}/${event.name}`];
  return subject ? link(subject, label) : h('span', label);
}

export function eventEntry(event) {
  const subject = subjectLink(event);
  const reason = h('strong', { class: event.type === 'Warning' && 'warn' }, reference('Event', event.key, event.reason));
  const times = event.count > 1 ? `${count(event.count)}× · ` : '';
  return entry([reason, ' ', subject], h('span.muted.number', times, age(event.time)), event.message);
}

/** Why a table is incomplete, if it is. */
export function watchNotice(table) {
  const watch = get('watches', table);
  if (!watch) return null;
  if (watch.loading) return h('p.notice', 'Loading…');
  const canNarrow = !['Node', 'Cluster'].includes(table) && !get('console', 'about').namespace;
  const advice = canNarrow ? 'Ask for that right, or start the console with --namespace.' : 'Ask an administrator for that right.';
  return h('p.notice.warn', watch.message, watch.code === 403 && `. ${advice}`);
}

export function saveScroll(element) {
  element.savedTop = String(Math.round(element.scrollTop) || '');
  if (element.savedTop !== route().top) replace({ top: element.savedTop });
}

/** Properties of the element whose scroll position is part of the route. */
export const keepsScroll = () => ({
  onscroll: ({ currentTarget }) => currentTarget.clientHeight > 0 && saveScroll(currentTarget),
  after: (element) => {
    // It is hidden behind a panel, or its rows are still to come.
    const cannotScroll = element.scrollHeight <= element.clientHeight;
    if (cannotScroll) element.savedTop = null;
    else if (element.savedTop !== route().top) element.scrollTop = Number((element.savedTop = route().top)) || 0;
  },
});
