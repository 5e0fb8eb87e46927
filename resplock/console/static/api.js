// Questions to the console, and what became of the connection.

/** The console refused, and says why. */
export class RequestError extends Error {}

/** The cluster wants a login, or another one. */
export class AuthError extends Error {}

/** No node of the cluster answers, or the console itself does not. This passes. */
export class ConnectionError extends Error {}

const REQUEST_TIMEOUT_MS = 15_000; // longer than the console tries one node after another

let token = "";

/** Called with a text when the connection is lost, and with "" when it is back. */
export const connection = { changed: () => {}, loggedOut: () => {} };

async function request(path, { signal, ...options } = {}) {
  const controller = new AbortController();
  const abort = () => controller.abort();
  const timer = setTimeout(abort, REQUEST_TIMEOUT_MS);
  signal?.addEventListener("abort", abort);
  let response, body;
  try {
    response = await fetch(path, { ...options, signal: controller.signal, credentials: "same-origin" });
    body = await response.json();
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ConnectionError("The console does not answer. Is it still running?");
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
  if (response.ok) return body;
  if (response.status === 401) throw new AuthError(body.error);
  if (response.status >= 500) throw new ConnectionError(`Connection lost: ${body.error}`);
  throw new RequestError(body.error);
}

export function get(path, query = {}, signal = undefined) {
  const params = Object.entries(query).filter(([, value]) => value);
  return request(params.length ? `${path}?${new URLSearchParams(params)}` : path, { signal });
}

export function post(path, body) {
  const headers = { "Content-Type": "application/json", "X-Resplock-Token": token };
  return request(path, { method: "POST", headers, body: JSON.stringify(body) });
}

export async function session() {
  return storeToken(await post("api/session", {}));
}

export async function logIn(user, password) {
  return storeToken(await post("api/login", { user, password }));
}

function storeToken(info) {
  token = info.token;
  return info;
}

const errors = new Map(); // what is wrong, by the question that has no answer

function setError(task, message) {
  if (message) errors.set(task, message);
  else errors.delete(task);
  connection.changed(errors.values().next().value ?? "");
}

/**
 * Repeat a question until the signal ends it. task(signal) returns the milliseconds until the next time, which
 * must not be long; a hidden page asks nothing. The function that is returned asks at once.
 */
export function poll(task, signal) {
  let wake = () => {};
  const pause = (ms) =>
    new Promise((resolve) => {
      wake = resolve;
      setTimeout(resolve, ms);
    });
  const run = async () => {
    while (!signal.aborted) {
      let next = 1000;
      if (!document.hidden) {
        try {
          next = await task(signal);
          if (!signal.aborted) setError(task, "");
        } catch (error) {
          if (signal.aborted) return;
          if (error instanceof AuthError) return connection.loggedOut();
          if (!(error instanceof ConnectionError || error instanceof RequestError)) reportError(error);
          setError(task, error.message);
        }
      }
      await pause(next);
    }
  };
  signal.addEventListener("abort", () => setError(task, ""));
  run();
  return () => wake();
}
