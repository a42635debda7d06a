// A sortable, filtered list that puts only its visible rows into the document.

import { h } from './dom.js';
import { count, natural } from './format.js';
import { go, href, replace, route } from './route.js';
import { derived, redraw } from './store.js';
import { empty, watchNotice } from './widgets.js';

/** In pixels; the style sheet takes it from here. */
const ROW_HEIGHT = 36;
const OVERSCAN = 6;

/**
 * @typedef {object} Column
 * @property {string} title
 * @property {string} width A grid track.
 * @property {(row: object) => string | number} value Sorts, and as a string is searched by the filter.
 * @property {(row: object) => unknown} [cell] The content, if it is not the value.
 * @property {(row: object) => number} [rank] Sorts in place of the value.
 */

/** `tables` are those that `rows()` reads, and `target(row)` is the fragment that a row opens. Returns the view. */
export function table({ noun, tables, rows, columns, sortBy, target }) {
  const state = { column: columns.findIndex(({ title }) => title === sortBy), sign: 1, cursor: null, top: 0 };
  const sorted = derived(tables, ([index, sign]) => sort(rows(), columns[index], sign));
  const selected = derived(tables, ([filter, ...order]) => select(sorted(order), columns, filter));
  const shown = () => selected([route().filter, state.column, state.sign]);
  const open = (row) => target(row) && go(target(row));

  function onkeydown(event) {
    if (event.target !== event.currentTarget || event.ctrlKey || event.metaKey || event.altKey) return;
    const [all, grid] = [shown(), event.currentTarget];
    const at = all.findIndex((row) => identity(row) === state.cursor);
    if (event.key === 'Enter' && all.length > 0) return open(all[Math.max(at, 0)]);
    const page = Math.floor(grid.clientHeight / ROW_HEIGHT) - 1;
    const steps = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity };
    if (!Object.hasOwn(steps, event.key) || all.length === 0) return;
    event.preventDefault();
    const next = Math.max(0, Math.min(at + steps[event.key], all.length - 1));
    state.cursor = identity(all[next]);
    // The header covers the first row's height.
    grid.scrollTop = Math.min(next * ROW_HEIGHT, Math.max(grid.scrollTop, (next + 2) * ROW_HEIGHT - grid.clientHeight));
    state.top = grid.scrollTop;
    redraw();
  }

  function heading({ title }, index) {
    const onclick = () => {
      Object.assign(state, { sign: state.column === index ? -state.sign : 1, column: index });
      redraw();
    };
    const order = state.column === index ? (state.sign > 0 ? 'ascending' : 'descending') : null;
    return h('div', { role: 'columnheader', 'aria-sort': order }, h('button', { onclick }, title));
  }

  function line(row, index) {
    const isCursor = identity(row) === state.cursor;
    const onclick = () => {
      state.cursor = identity(row);
      // Selecting text in a row is not a request to open it.
      if (getSelection().isCollapsed) open(row);
      redraw();
    };
    const cells = columns.map(({ cell, value }) => h('div', { role: 'gridcell' }, (cell ?? value)(row)));
    const aria = { role: 'row', 'aria-rowindex': index + 2, 'aria-selected': isCursor };
    return h('.row', { ...aria, id: isCursor ? 'cursor' : null, vars: { index }, onclick }, cells);
  }

  return () => {
    const all = shown();
    const visible = Math.ceil(innerHeight / ROW_HEIGHT) + OVERSCAN;
    const first = Math.max(0, Math.min(Math.floor(state.top / ROW_HEIGHT) - OVERSCAN, all.length - visible));
    const grid = {
      id: 'focus', role: 'grid', tabindex: 0, 'aria-label': noun, 'aria-rowcount': all.length + 1, 'aria-activedescendant': 'cursor',
      vars: { columns: columns.map(({ width }) => width).join(' '), rows: all.length, row: `${ROW_HEIGHT}px` },
      onkeydown,
      onscroll: redraw,
      after: (element) => {
        if (element.scrollTop !== state.top) redraw();
        state.top = element.scrollTop;
      },
    };
    const body = all.slice(first, first + visible).map((row, place) => line(row, first + place));
    const nothing = all.length === 0 && empty(route().filter ? `No ${noun} match the filter.` : `No ${noun}.`);
    return h('.listing',
      toolbar(noun, all.length, rows().length),
      h('div', tables.map(watchNotice).find(Boolean)),
      h('.grid.card', grid, h('.head', { role: 'row' }, columns.map(heading)), h('.body', { role: 'rowgroup' }, body), nothing));
  };
}

const identity = (row) => `${row.table}/${row.key}`;

function sort(rows, { value, rank = value }, sign) {
  const compare = (one, other) => (typeof one === 'number' ? one - other : natural(one, other));
  const ranked = rows.map((row) => ({ row, rank: rank(row) }));
  return ranked.sort((one, other) => sign * compare(one.rank, other.rank) || natural(one.row.key, other.row.key)).map(({ row }) => row);
}

/** The rows that have every word of the filter in some column. */
function select(rows, columns, filter) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  if (words.length === 0) return rows;
  return rows.filter((row) => {
    const text = columns.map(({ value }) => value(row)).filter((it) => typeof it === 'string').join(' ').toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

function toolbar(noun, shown, total) {
  const input = {
    id: 'filter', type: 'search', placeholder: `Filter ${noun}`, 'aria-label': `Filter ${noun}`, autocomplete: 'off', spellcheck: 'false',
    value: route().filter,
    oninput: ({ target }) => replace(href({ filter: target.value })),
    onkeydown: (event) => {
      if (event.key !== 'Enter' && event.key !== 'ArrowDown') return;
      event.preventDefault();
      document.getElementById('focus').focus();
    },
  };
  const tally = shown === total ? count(total) : `${count(shown)} of ${count(total)}`;
  return h('.toolbar', h('h1', noun), h('span.muted.number.grow', { id: 'tally' }, tally), h('input', input));
}
