// Numbers, times and states as text.

const NUMBER = new Intl.NumberFormat('en');
const CLOCK = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });

/** Orders node-2 before node-10. */
export const natural = new Intl.Collator('en', { numeric: true }).compare;
export const count = (number) => NUMBER.format(number);
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;
export const share = (part, whole) => (whole > 0 ? part / whole : 0);
export const percent = (fraction) => `${fraction > 0 && fraction < 0.01 ? '<1' : Math.round(fraction * 100)}%`;
export const cores = (milli) => (milli > 0 && milli < 1000 ? `${milli}m` : count(Math.round(milli / 100) / 10));
export const millis = (micros) => (micros ? `${(micros / 1000).toFixed(1)} ms` : '–');
export const clock = (time) => CLOCK.format(time);

export function bytes(amount) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(amount, 1)) / 10), units.length - 1);
  return `${count(Math.round((amount / 1024 ** power) * 10) / 10)} ${units[power]}`;
}

export const age = (timestamp) => duration(Math.max(0, (Date.now() - Date.parse(timestamp)) / 1000));

export function duration(seconds) {
  if (Number.isNaN(seconds)) return '–';
  const [length, unit] = [[86400, 'd'], [3600, 'h'], [60, 'm']].find(([it]) => seconds >= 2 * it) ?? [1, 's'];
  return `${Math.floor(seconds / length)}${unit}`;
}

const TONES = new Map(
  Object.entries({
    lead: ['leader'],
    good: ['follower', 'witness', 'learner', 'Ready', 'Running', 'Applied', 'Existing', 'Active', 'Bound'],
    idle: ['not started', 'Completed', 'Complete', 'ScaledToZero', 'Scheduled', 'Suspended', 'Terminating', 'Retained', 'Unused', 'Normal', 'Empty'],
    warn: ['catching up', 'not ready', 'Pending', 'Waiting', 'ContainerCreating', 'PodInitializing', 'Updating', 'Degraded', 'Cordoned',
      'Drained', 'DeletionPending', 'MemoryPressure', 'DiskPressure', 'PIDPressure', 'Warning', 'Progressing', 'RollingOut', 'RolloutPending',
      'AwaitingApproval'],
  }).flatMap(([name, states]) => states.map((state) => [state, name])),
);

/** The colour of a state. Reasons for failures are an open set, so an unknown state is bad. */
export const tone = (state) => TONES.get(state) ?? 'bad';
export const isTrouble = (state) => ['warn', 'bad'].includes(tone(state));
/** Sorts the worst first. */
export const severity = (state) => ['bad', 'warn', 'good', 'lead', 'idle'].indexOf(tone(state));
