// A sortable, filtered list that puts only its visible rows into the document.

import { h } from './dom.js';
import { count, natural } from './format.js';
import { go, openHref, replace, route } from './route.js';
import { derived, ownersOf } from './store.js';
import { empty, keepsScroll, saveScroll, watchNotice } from './widgets.js';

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

/** What `FIELD:VALUE` in a filter compares, exactly. */
const FIELDS = { namespace: (row) => [row.namespace], node: (row) => [row.node], zone: (row) => [row.zone], owner: ownersOf };

/** `tables` are those that `rows()` reads, and `alsoReads` those that only the filter does. Returns the view. */
export function table({ noun, tables, alsoReads = [], rows, columns, sortBy }) {
  const sorted = derived(tables, ([index, sign]) => sort(rows(), columns[index], sign));
  const selected = derived([...tables, ...alsoReads], ([filter, ...by]) => select(sorted(by), columns, filter));
  const shown = () => selected([route().filter, ...order()]);
  const open = (row) => go(openHref(row));

  /** The index of the column, and 1 or -1. */
  function order() {
    const indexOf = (wanted) => columns.findIndex(({ title }) => title === wanted);
    const index = indexOf(route().sort.replace(/^-/, ''));
    return index < 0 ? [indexOf(sortBy), 1] : [index, route().sort.startsWith('-') ? -1 : 1];
  }

  function onkeydown(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const [all, grid] = [shown(), event.currentTarget];
    const at = all.findIndex((row) => identity(row) === route().row);
    // On a heading, Enter sorts.
    if (event.key === 'Enter' && event.target === grid && all.length > 0) return open(all[Math.max(at, 0)]);
    const page = Math.floor(grid.clientHeight / ROW_HEIGHT) - 1;
    const steps = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity };
    if (!Object.hasOwn(steps, event.key) || all.length === 0) return;
    event.preventDefault();
    const next = Math.max(0, Math.min(at + steps[event.key], all.length - 1));
    grid.focus({ preventScroll: true });
    // The header covers the first row's height.
    grid.scrollTop = Math.min(next * ROW_HEIGHT, Math.max(grid.scrollTop, (next + 2) * ROW_HEIGHT - grid.clientHeight));
    replace({ row: identity(all[next]) });
    saveScroll(grid);
  }

  function heading({ title }, index) {
    const [column, sign] = order();
    const onclick = () => replace({ sort: column === index && sign > 0 ? `-${title}` : title });
    const direction = column === index ? (sign > 0 ? 'ascending' : 'descending') : null;
    return h('div', { role: 'columnheader', 'aria-sort': direction }, h('button', { onclick }, title));
  }

  function line(row, index) {
    const isCursor = identity(row) === route().row;
    const onclick = () => {
      replace({ row: identity(row) });
      // Selecting text in a row is not a request to open it.
      if (getSelection().isCollapsed) open(row);
    };
    const cells = columns.map(({ cell, value }) => h('div', { role: 'gridcell' }, (cell ?? value)(row)));
    const aria = { role: 'row', 'aria-rowindex': index + 2, 'aria-selected': isCursor };
    return h('.row', { ...aria, id: isCursor ? 'cursor' : null, vars: { index }, onclick }, cells);
  }

  return () => {
    const all = shown();
    const visible = Math.ceil(innerHeight / ROW_HEIGHT) + OVERSCAN;
    const first = Math.max(0, Math.min(Math.floor((Number(route().top) || 0) / ROW_HEIGHT) - OVERSCAN, all.length - visible));
    const grid = {
      id: 'focus', role: 'grid', tabindex: 0, 'aria-label': noun, 'aria-rowcount': all.length + 1, 'aria-activedescendant': 'cursor',
      vars: { columns: columns.map(({ width }) => width).join(' '), rows: all.length, row: `${ROW_HEIGHT}px` },
      onkeydown,
      ...keepsScroll(),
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

/** The test for one word of a filter. */
function matcher(word, columns) {
  const [, field, wanted] = /^(\w+):(.*)$/.exec(word) ?? [];
  if (Object.hasOwn(FIELDS, field)) return (row) => FIELDS[field](row).some((value) => value?.toLowerCase() === wanted.toLowerCase());

  const [, label, labelValue] = /^([^=]+)=(.*)$/.exec(word) ?? [];
  const has = (text) => typeof text === 'string' && text.toLowerCase().includes(word.toLowerCase());
  return (row) => (label && row.labels?.[label] === labelValue) || columns.some(({ value }) => has(value(row)));
}

function select(rows, columns, filter) {
  const tests = filter.split(/\s+/).filter(Boolean).map((word) => matcher(word, columns));
  return tests.length === 0 ? rows : rows.filter((row) => tests.every((test) => test(row)));
}

function toolbar(noun, shown, total) {
  const input = {
    id: 'filter', type: 'search', placeholder: `Filter ${noun}`, 'aria-label': `Filter ${noun}`, autocomplete: 'off', spellcheck: 'false',
    value: route().filter,
    oninput: ({ target }) => replace({ filter: target.value, top: '' }),
    onkeydown: (event) => {
      if (event.key !== 'Enter' && event.key !== 'ArrowDown') return;
      event.preventDefault();
      document.getElementById('focus').focus();
    },
  };
  const tally = shown === total ? count(total) : `${count(shown)} of ${count(total)}`;
  return h('.toolbar', h('h1', noun), h('span.muted.number.grow', { id: 'tally' }, tally), h('input', input));
}
