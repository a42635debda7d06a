// The user's place lives in the URL's fragment, such as `#pods?filter=TEXT&sort=-Age&open=KIND/KEY`, so that Back,
// a reload and a shared link return to it.

import { redraw } from './store.js';

/** Browsers ignore or refuse a page that replaces its URL more often. */
const WRITE_PERIOD_MS = 350;
/** `top` is the scroll position, `row` the selected row, and `shown` the length of the list that needs attention. */
const VIEW = { filter: '', sort: '', row: '', top: '', shown: '' };
const PANEL = { open: '', yaml: '', pod: '', container: '', previous: '' };

/** The last place in each view. */
const places = new Map();
let current = null;
/** The fragment that the address bar had when `current` was last read or written. */
let written = null;
let timer = null;

export function route() {
  if (location.hash !== written) {
    written = location.hash;
    const [view] = written.slice(1).split('?');
    const query = new URLSearchParams(written.slice(1 + view.length));
    const fields = Object.keys({ ...VIEW, ...PANEL }).map((name) => [name, query.get(name) ?? '']);
    remember({ view: view || 'overview', ...Object.fromEntries(fields) });
  }
  return current;
}

function remember(place) {
  current = place;
  places.set(place.view, place);
}

/** The fragment of the current route with these changes. */
function href(changes) {
  const { view, ...rest } = { ...route(), ...changes };
  const query = String(new URLSearchParams(Object.entries(rest).filter(([, value]) => value)));
  return `#${view}${query && `?${query}`}`;
}

export const viewHref = (view, filter = '') => href({ view, ...VIEW, ...PANEL, filter });
/** Another view is as the user left it, and the current one starts afresh. */
export const tabHref = (view) => (view !== route().view && places.has(view) ? href(places.get(view)) : viewHref(view));
export const openHref = (row) => href({ ...PANEL, open: `${row.table}/${row.key}` });
export const closeHref = () => href(PANEL);

function write() {
  history.replaceState(null, '', href({}));
  written = location.hash;
}

export function go(fragment) {
  write();
  location.hash = fragment;
}

/** Changes the route without an entry in the history. */
export function replace(changes) {
  remember({ ...route(), ...changes });
  redraw();
  if (timer) return;
  write();
  timer = setTimeout(() => {
    timer = null;
    write();
  }, WRITE_PERIOD_MS);
}
