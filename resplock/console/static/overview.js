// Polls the cluster overview, and shares it among all parts of the page.

import { ConnectionError, get, poll } from "./api.js";
import { setClock } from "./dom.js";

const POLL_INTERVAL_MS = 1500;
const SAMPLES_MAX = 450;

const listeners = new Set();
let cluster = null;
let samples = [];

/** Poll the overview until the signal is aborted. onError() is called after each failed poll. */
export function watchOverview(signal, onError) {
  cluster = null;
  samples = [];
  const fetchOverview = async () => {
    const response = await get("api/overview", { after: samples.at(-1)?.at_ms ?? 0 }, signal);
    setClock(response.now_ms);
    if (response.cluster.problem)
      throw new ConnectionError(`Cannot update the cluster status: ${response.cluster.problem}`);
    return response;
  };
  poll(async () => {
    const response = await fetchOverview().catch((error) => {
      onError();
      throw error;
    });
    cluster = response.cluster;
    samples = [...samples, ...response.samples].slice(-SAMPLES_MAX);
    for (const listener of listeners) listener(cluster, samples);
    return POLL_INTERVAL_MS;
  }, signal);
}

/** Call listener(cluster, samples) after each poll, and immediately if an overview is already available. */
export function subscribe(listener, signal) {
  listeners.add(listener);
  signal.addEventListener("abort", () => listeners.delete(listener));
  if (cluster) listener(cluster, samples);
}
