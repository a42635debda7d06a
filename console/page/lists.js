// The views that are one table each.

import { h } from './dom.js';
import { age, bytes, cores, count, severity, share } from './format.js';
import { WORKLOADS, events, nodes, rows, workloads } from './store.js';
import { table } from './table.js';
import { badge, meter, muted } from './widgets.js';

const plain = (title, width, field) => ({ title, width, value: (row) => row[field] ?? '' });
const quiet = (title, width, value) => ({ title, width, value, cell: (row) => muted({ title: value(row) }, value(row)) });
const since = (field) => ({ title: 'Age', width: '64px', value: (row) => -Date.parse(row[field]), cell: (row) => muted(age(row[field])) });
const state = (title, width, field) => ({ ...plain(title, width, field), rank: (row) => severity(row[field]), cell: (row) => badge(row[field]) });

/** Two lines hold the longest name of a pod, which differs from its siblings' only at the end. */
const NAME = { ...plain('Name', 'minmax(280px, 3fr)', 'name'), cell: ({ name }) => h('strong.name', { title: name }, name) };
const NAMESPACE = quiet('Namespace', 'minmax(96px, 1.3fr)', (row) => row.namespace);
const STATUS = state('Status', 'minmax(120px, 1.7fr)', 'status');

function load(title, resource, label) {
  const value = (node) => share(node.load[resource], node.allocatable[resource]);
  return { title, width: '2fr', value, cell: (node) => meter(value(node), label?.(node)) };
}

export const replicas = ({ ready, desired, schedule }) => schedule ?? `${count(ready)}/${count(desired)}`;

export const nodesView = table({
  noun: 'nodes', tables: ['Node', 'Pod'], rows: nodes, sortBy: 'Status',
  columns: [
    NAME, STATUS, quiet('Zone', '1.3fr', (node) => node.zone),
    load('CPU req.', 'cpu'), load('Memory req.', 'memory'), load('Pods', 'pods', (node) => count(node.load.pods)),
    since('created'),
  ],
});

export const workloadsView = table({
  noun: 'workloads', tables: WORKLOADS, rows: workloads, sortBy: 'Status',
  columns: [
    NAME, STATUS, NAMESPACE, quiet('Kind', '108px', (row) => row.table),
    { title: 'Ready', width: 'minmax(72px, 1fr)', value: (row) => share(row.ready, row.desired), cell: replicas },
    quiet('Images', '3fr', (row) => row.images), since('created'),
  ],
});

export const podsView = table({
  noun: 'pods', tables: ['Pod'], alsoReads: ['Job'], rows: () => rows('Pod'), sortBy: 'Status',
  columns: [
    NAME, STATUS, NAMESPACE, quiet('Node', 'minmax(110px, 1.5fr)', (pod) => pod.node), plain('Restarts', '90px', 'restarts'),
    { ...plain('CPU req.', '96px', 'cpu'), cell: (pod) => (pod.cpu ? cores(pod.cpu) : muted('–')) },
    { ...plain('Memory req.', '120px', 'memory'), cell: (pod) => (pod.memory ? bytes(pod.memory) : muted('–')) },
    since('created'),
  ],
});

export const eventsView = table({
  noun: 'events', tables: ['Event'], rows: events, sortBy: 'Age',
  columns: [
    since('time'), state('Type', '110px', 'type'), plain('Reason', '1.5fr', 'reason'), quiet('Namespace', '1fr', (row) => row.namespace),
    { title: 'Object', width: '2.5fr', value: (event) => `${event.kind.toLowerCase()}/${event.name}` },
    quiet('Message', '5fr', (event) => event.message), plain('Count', '72px', 'count'),
  ],
});

export const servicesView = table({
  noun: 'services', tables: ['Service'], rows: () => rows('Service'), sortBy: 'Status',
  columns: [
    NAME, STATUS, NAMESPACE, quiet('Type', '120px', (row) => row.type), plain('Cluster IP', '1.5fr', 'address'),
    plain('External', '1.5fr', 'external'), quiet('Ports', '2fr', (row) => row.ports), since('created'),
  ],
});

export const claimsView = table({
  noun: 'claims', tables: ['PersistentVolumeClaim'], rows: () => rows('PersistentVolumeClaim'), sortBy: 'Status',
  columns: [
    NAME, STATUS, NAMESPACE, plain('Size', '80px', 'size'), quiet('Class', '1.3fr', (row) => row.class),
    quiet('Access', '1.5fr', (row) => row.modes), quiet('Volume', '3fr', (row) => row.volume),
    { title: 'Backup', width: '112px', value: (row) => Date.parse(row.backedUp) || 0, cell: (row) => (row.message ? `${age(row.backedUp)}, failing` : muted(age(row.backedUp))) },
    since('created'),
  ],
});
