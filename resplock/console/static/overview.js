// The cluster as a whole, asked for once for all parts of the page.

import { ConnectionError, get, poll } from "./api.js";

const POLL_INTERVAL_MS = 1500;
const SAMPLES_MAX = 450;

const listeners = new Set();
let cluster = null;
let samples = [];

/** Ask again and again until the signal ends it. lost() is called whenever there is no answer. */
export function watchOverview(signal, onError) {
  cluster = null;
  samples = [];
  const fetchOverview = async () => {
    const response = await get("api/overview", { after: samples.at(-1)?.at_ms ?? 0 }, signal);
    if (response.cluster.problem) throw new ConnectionError(`Connection lost: ${response.cluster.problem}`);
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

/** Call a listener with the cluster and its samples now, if they are known, and whenever they are new. */
export function subscribe(listener, signal) {
  listeners.add(listener);
  signal.addEventListener("abort", () => listeners.delete(listener));
  if (cluster) listener(cluster, samples);
}
