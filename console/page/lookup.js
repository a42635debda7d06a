// What is fetched only while an object is open: details, an explanation and a log.

import { redraw } from './store.js';

const REFRESH_MS = 3000;
const LOG_RETRY_MS = 2000;
/** The end of a log that is kept. */
const LOG_CHARACTERS_MAX = 200_000;
const COLOUR_CODES = /\x1b\[[0-9;]*[A-Za-z]/g;

const path = (...segments) => segments.map(encodeURIComponent).join('/');

async function request(url, signal) {
  const response = await fetch(url, { signal });
  if (!response.ok) throw new Error((await response.text()).trim());
  return response;
}

/** Holds one lookup at a time: asking for another URL or version aborts the last. `run` fills in `result.value`. */
function slot(run, pauseMs) {
  let current = null;
  async function repeat(url, result, signal) {
    try {
      await run(await request(url, signal), result);
      result.error = null;
    } catch (error) {
      result.error = error.message;
    }
    if (signal.aborted) return;
    redraw();
    if (pauseMs) setTimeout(() => signal.aborted || repeat(url, result, signal), pauseMs);
  }
  return {
    release() {
      current?.controller.abort();
      current = null;
    },
    read(url, version) {
      if (current?.url !== url || current.version !== version) {
        this.release();
        current = { url, version, controller: new AbortController(), result: { value: null, error: null } };
        repeat(url, current.result, current.controller.signal);
      }
      return current.result;
    },
  };
}

const details = slot(async (response, result) => (result.value = await response.json()), REFRESH_MS);
const explanations = slot(async (response, result) => Object.assign(result, { value: await response.text(), time: Date.now() }));
// Each new stream begins with the log's tail, so it replaces the text.
const logs = slot(async (response, result) => {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  result.value ??= '';
  result.error = null;
  redraw();
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    text = (text + chunk.value).slice(-LOG_CHARACTERS_MAX);
    result.value = text.replace(COLOUR_CODES, '');
    redraw();
  }
}, LOG_RETRY_MS);

export const detailOf = (row) => details.read(path('detail', row.table, ...(row.key.includes('/') ? row.key.split('/') : ['-', row.key])), row.uid);
export const whyOf = (pod) => explanations.read(path('why', pod.namespace, pod.name), `${pod.uid} ${pod.message}`);
export const logOf = (pod, container, previous) => logs.read(path(previous ? 'previous-logs' : 'logs', pod.namespace, pod.name, container), pod.uid);
export const releaseWhy = () => explanations.release();
export const releaseLog = () => logs.release();
export const releaseAll = () => [details, explanations, logs].forEach((it) => it.release());
