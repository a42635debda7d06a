// The last two minutes: a lane for each member, the rate of writes, and the latest changes of state.

import { h } from './dom.js';
import { clock, count, tone } from './format.js';
import { badge, card, empty, list, muted } from './widgets.js';

const SECONDS = 120;
const CHANGES_SHOWN = 5;
const CHART_HEIGHT = 40;

/** Revisions a second, for each sample but the first. */
export function rates(samples) {
  return samples.slice(1).map(({ second, revision }, place) => {
    const before = samples[place];
    return { second, rate: Math.max(0, revision - before.revision) / Math.max(1, second - before.second) };
  });
}

function lane(name, samples, x) {
  const runs = [];
  for (const { second, states } of samples.filter((sample) => Object.hasOwn(sample.states, name))) {
    if (runs.at(-1)?.state === states[name]) runs.at(-1).to = second;
    else runs.push({ state: states[name], from: second, to: second });
  }
  const rect = ({ state, from, to }) =>
    h('rect', { class: tone(state), x: x(from) - 1, width: to - from + 1, height: 1 }, h('title', `${state} from ${clock(from * 1000)}`));
  const summary = `${name}: ${runs.map((run) => run.state).join(', then ')}`;
  return h('svg.lane', { viewBox: `0 0 ${SECONDS} 1`, preserveAspectRatio: 'none', role: 'img', 'aria-label': summary }, runs.map(rect));
}

function chart(points, peak, x) {
  const line = points.map(({ second, rate }) => `${x(second)} ${CHART_HEIGHT - 1 - (rate / Math.max(peak, 1)) * (CHART_HEIGHT - 4)}`).join('L');
  const paths = points.length > 0 && [
    h('path.area', { d: `M${x(points[0].second)} ${CHART_HEIGHT}L${line}V${CHART_HEIGHT}z` }),
    h('path.curve', { d: `M${line}` }),
  ];
  return h('svg.chart', { viewBox: `0 0 ${SECONDS} ${CHART_HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': true }, paths);
}

export function timeline(members, { samples, changes }) {
  const x = (second) => SECONDS - (samples.at(-1).second - second);
  const points = rates(samples);
  const peak = Math.round(Math.max(0, ...points.map(({ rate }) => rate)));
  const key = (state, label) => h('span.key', { class: tone(state) }, label);
  const change = ({ time, member, state, term }) =>
    h('li.line', h('span.muted.number', clock(time)), h('strong.grow', member), state === 'leader' && muted(`term ${term}`), badge(state));
  return h('.split.wide',
    card('Last two minutes', [key('leader', 'leader'), key('follower', 'follower'), key('not ready', 'not ready'), key('dead', 'down')],
      h('.lanes',
        members.map(({ name }) => [h('span', name), lane(name, samples, x)]),
        h('span.muted', 'writes', h('small', `peak ${count(peak)}/s`)), chart(points, peak, x))),
    card('Member changes', '',
      changes.length > 0 ? h('.compact', { id: 'changes' }, list(changes.slice(0, CHANGES_SHOWN), CHANGES_SHOWN, change)) : empty('None since the console started.')));
}
