// Keys that work everywhere, and the dialog that lists them. A table's own keys are in table.js.

import { h } from './dom.js';
import { closeHref, go, route, tabHref } from './route.js';
import { toggleTheme } from './theme.js';

const KEYS = [
  ['1 – 7', 'Switch view'],
  ['/', 'Filter the list by words, by a label such as team=shop, or by namespace:, node:, zone: or owner:'],
  ['↑ ↓ or k j', 'Move in the list; also Page Up, Page Down, Home and End'],
  ['Enter', 'Open the row'],
  ['Esc', 'Close the panel, or leave the filter'],
  ['t', 'Switch between light and dark'],
  ['?', 'Show this help'],
];

const element = (id) => document.getElementById(id);

export const showHelp = () => element('help').showModal();

export const help = () =>
  h('dialog.card', { id: 'help', 'aria-label': 'Keys' },
    h('header', h('h2', 'Keys'), h('button.icon', { 'aria-label': 'Close', onclick: () => element('help').close() }, '×')),
    h('dl', KEYS.map(([key, action]) => [h('dt', h('kbd', key)), h('dd', action)])));

/** `views()` gives the names of the views, in the order of their digits. */
export function listen(views) {
  addEventListener('keydown', (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || element('help').open) return;
    const isTyping = event.target.matches('input, select');
    const view = /^[1-9]$/.test(event.key) && views()[event.key - 1];
    if (event.key === 'Escape' && event.target.id === 'filter') element('focus').focus();
    else if (event.key === 'Escape' && route().open) go(closeHref());
    else if (isTyping) return;
    else if (view) go(tabHref(view));
    else if (event.key === '/') element('filter')?.focus();
    else if (event.key === 't') toggleTheme();
    else if (event.key === '?') showHelp();
    else return;
    event.preventDefault();
  });
}
