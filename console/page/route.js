// What is shown lives in the URL's fragment, `#VIEW?filter=TEXT&open=KIND/KEY`, so that Back and reload work.

import { redraw } from './store.js';

export function route() {
  const hash = location.hash.slice(1);
  const [view] = hash.split('?');
  const query = new URLSearchParams(hash.slice(view.length));
  return { view: view || 'overview', filter: query.get('filter') ?? '', open: query.get('open') ?? '' };
}

/** The fragment of the current route with these changes. */
export function href(changes) {
  const { view, ...rest } = { ...route(), ...changes };
  const query = String(new URLSearchParams(Object.entries(rest).filter(([, value]) => value)));
  return `#${view}${query && `?${query}`}`;
}

export const viewHref = (view, filter = '') => href({ view, filter, open: '' });
export const openHref = (row) => href({ open: `${row.table}/${row.key}` });

export function go(fragment) {
  location.hash = fragment;
}

/** Without an entry in the history. */
export function replace(fragment) {
  history.replaceState(null, '', fragment);
  redraw();
}
