// The page's copy of the console's tables, what is derived from them, and when to draw.

const RECONNECT_MS = 1000;
/** After a change from the stream, drawing may take one part in this many of the time. */
const DRAW_SHARE = 4;
const DRAW_PAUSE_MAX_MS = 400;

export const WORKLOADS = ['Deployment', 'StatefulSet', 'DaemonSet', 'Job', 'CronJob'];

const tables = new Map();
const versions = new Map();
let source = null;
let draw = () => {};
let isQueued = false;
let pausedUntil = 0;

/** `connecting`, `open` or `closed`: the page's link to `quorate console`, not the console's to the cluster. */
export const link = { state: 'connecting' };

export const get = (table, key) => tables.get(table)?.get(key);
export const rows = (table) => [...(tables.get(table)?.values() ?? [])];
export const size = (table) => tables.get(table)?.size ?? 0;
export const keyOf = ({ namespace, name }) => (namespace ? `${namespace}/${name}` : name);

/** A function whose result is kept until one of the named tables, or its argument, changes. */
export function derived(names, compute) {
  let stamp, value;
  return (argument) => {
    const now = JSON.stringify([names.map((name) => versions.get(name)), argument]);
    if (now !== stamp) [stamp, value] = [now, compute(argument)];
    return value;
  };
}

export const workloads = derived(WORKLOADS, () => WORKLOADS.flatMap(rows));
export const events = derived(['Event'], () => rows('Event').sort(newestFirst));
export const newestFirst = (one, other) => Date.parse(other.time) - Date.parse(one.time);
export const isActive = (pod) => pod.phase !== 'Succeeded' && pod.phase !== 'Failed';

/** An earlier object of the same name has another UID. The events of a node may have its name in place of one. */
export const isAbout = (event, row) =>
  event.kind === row.table && keyOf(event) === row.key && ['', row.uid, row.name].includes(event.uid);

/** The object that an event is about, if the console has it. A ReplicaSet stands for its Deployment. */
export function subjectOf(event) {
  if (event.kind === 'ReplicaSet') {
    const deployment = get('Deployment', keyOf(event).replace(/-[^-]+$/, ''));
    return deployment && Date.parse(event.time) >= Date.parse(deployment.created) ? deployment : null;
  }
  const row = get(event.kind, keyOf(event));
  return row && isAbout(event, row) ? row : null;
}

/** `KIND/NAME` of an object's controller, and of the CronJob above that. */
export function ownersOf({ owner, namespace }) {
  const job = owner?.startsWith('Job/') && get('Job', keyOf({ namespace, name: owner.slice('Job/'.length) }));
  return [owner, job?.owner].filter(Boolean);
}

const IDLE = Object.freeze({ cpu: 0, memory: 0, pods: 0 });
const loads = derived(['Pod'], () => {
  const byNode = new Map();
  for (const pod of rows('Pod').filter(isActive)) {
    const load = byNode.get(pod.node) ?? byNode.set(pod.node, { ...IDLE }).get(pod.node);
    load.cpu += pod.cpu;
    load.memory += pod.memory;
    load.pods += 1;
  }
  return byNode;
});

/** Nodes, each with `load`: what its pods request. */
export const nodes = derived(['Node', 'Pod'], () => {
  const byNode = loads();
  return rows('Node').map((node) => Object.assign(node, { load: byNode.get(node.name) ?? IDLE }));
});

export function redraw() {
  if (isQueued) return;
  isQueued = true;
  requestAnimationFrame(() => {
    isQueued = false;
    const began = performance.now();
    draw();
    const ended = performance.now();
    pausedUntil = ended + Math.min((ended - began) * DRAW_SHARE, DRAW_PAUSE_MAX_MS);
  });
}

let pause = null;
function apply(message) {
  for (const [name, changes] of Object.entries(message)) {
    const table = tables.get(name) ?? tables.set(name, new Map()).get(name);
    const isObject = name !== 'console' && name !== 'watches';
    for (const [key, row] of Object.entries(changes)) {
      if (row === null) table.delete(key);
      else table.set(key, isObject ? Object.assign(row, { table: name, key }) : row);
    }
    versions.set(name, (versions.get(name) ?? 0) + 1);
  }
  pause ??= setTimeout(() => {
    pause = null;
    redraw();
  }, pausedUntil - performance.now());
}

// A hidden tab gives its connection back: browsers allow only six to one address.
function connect() {
  source?.close();
  if (document.hidden) return;
  const own = (source = new EventSource('stream'));
  own.addEventListener('snapshot', ({ data }) => {
    for (const name of tables.keys()) versions.set(name, versions.get(name) + 1);
    tables.clear();
    link.state = 'open';
    apply(JSON.parse(data));
  });
  own.addEventListener('change', ({ data }) => apply(JSON.parse(data)));
  own.onerror = () => {
    own.close();
    link.state = 'closed';
    redraw();
    setTimeout(() => source === own && connect(), RECONNECT_MS);
  };
}

export function start(drawPage) {
  draw = drawPage;
  document.addEventListener('visibilitychange', connect);
  connect();
  redraw();
}
