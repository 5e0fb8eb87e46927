// The lock details view: holders, queue and timeline.

import { get, poll, RequestError } from "./api.js";
import { breakDialog } from "./break_dialog.js";
import {
  capitalize,
  el,
  formatCount,
  formatDuration,
  formatMoment,
  now,
  pluralize,
  renderList,
  setText,
  startCountdown,
  truncated,
} from "./dom.js";
import { lockHistory } from "./lock_history.js";
import { describeOwner, holderName } from "./lock_table.js";
import { lastSearch } from "./locks.js";

const LISTED_MIN = 30; // a reply has room for this many holders, even of the largest size

export function showLock(main, { argument, query, signal }) {
  const id = argument;
  const name = el("h1", { class: "name scroll" });
  const state = el("p", { class: "state" });
  const holders = el("ul", { class: "holders" });
  const moreHolders = el("p", { class: "hint" });
  const queue = el("ol", { class: "waiters", tabindex: 0, "aria-label": "Queue" });
  const noQueue = el("p", { class: "hint" });
  const current = el(
    "div",
    { class: "columns even", hidden: true },
    el("section", { class: "card" }, el("h2", {}, "Holders"), holders, moreHolders),
    el("section", { class: "card" }, el("h2", {}, "Queue"), queue, noQueue),
  );
  const past = lockHistory(id, query, signal, (text) => setText(name, text));

  main.replaceChildren(
    el("p", {}, el("a", { href: `#/locks${lastSearch}` }, "← All locks")),
    name,
    state,
    current,
    ...past.elements,
  );

  let latest = null; // the last answer about the lock
  let terms; // what breaking the lock would do: undefined while it is loading, and null if it is unknown

  // This is a separate request, because it waits for all nodes.
  const refreshTerms = poll(async () => {
    try {
      terms = await get("api/break-terms", { id }, signal);
    } finally {
      terms ??= null; // a busy history must not keep an operator from breaking a lock
      if (latest) render();
    }
    return terms ? 2000 : 30_000; // the cluster logs every denial
  }, signal);

  const refresh = poll(async () => {
    try {
      latest = await get("api/lock", { id }, signal);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      setText(state, error.message);
      return 2000;
    }
    render();
    return 1000;
  }, signal);

  function render() {
    const { lock } = latest;
    const listed = lock?.holder_count ?? 0;
    // The server lists only as many holders as fit in a reply. With few, any difference is from the requests' timing.
    const total = listed >= LISTED_MIN ? Math.max(listed, terms?.holder_count ?? 0) : listed;
    setText(name, latest.name);
    setText(state, describeLock(lock, total, (terms?.delayed_until ?? 0) - now()));
    if (lock) current.hidden = false; // never hidden again, so that the timeline does not jump
    const held = lock?.holders ?? [];
    renderList(holders, held, (holder) => `${holder.owner} ${holder.version}`, holderItem);
    const others = total > listed ? `and ${formatCount(total - listed)} more, which are newer` : "";
    setText(moreHolders, held.length === 0 ? "No holders." : others);
    const waiters = lock?.waiters ?? [];
    renderList(queue, waiters, (waiter) => waiter.owner, waiterItem);
    const more = (lock?.waiter_count ?? 0) - waiters.length;
    setText(noQueue, waiters.length === 0 ? "No waiters." : more > 0 ? `and ${formatCount(more)} more` : "");
    past.setQueue(waiters, more);
  }

  function done() {
    refresh();
    refreshTerms();
  }

  function holderItem(holder) {
    const label = el("span");
    const remaining = el("span");
    const onclick = () => breakDialog({ id, lockName: latest.name, holder, done, signal });
    const button = el(
      "button",
      { type: "button", class: "danger", onclick, "aria-label": `Break the lock held by ${holder.owner}` },
      "Break…",
    );
    const details = [
      `fencing token ${holder.version}`,
      holder.acquired_at ? `since ${formatMoment(holder.acquired_at)}` : "",
      holder.permits > 1 ? pluralize(holder.permits, "permit") : "",
      holder.slot === null ? "" : `slot ${holder.slot}`,
      holderName(holder) !== holder.owner && describeOwner(holder),
      holder.client && holderName(holder) !== holder.client && `client ${holder.client}`,
      ...Object.entries(holder.metadata).map(([field, value]) => `${field}=${value}`),
    ];
    const item = el(
      "li",
      {},
      el("div", { class: "name scroll" }, holderName(holder)),
      el("span", { class: "number" }, label, remaining),
      button,
      el("small", { class: "scroll" }, details.filter(Boolean).join(" · ")),
    );
    let counted = null;
    const update = (current) => {
      // The button keeps its space, so that the page does not jump when the terms arrive.
      button.style.visibility = terms === null || terms?.may_break ? "" : "hidden";
      if (current === counted) return; // only the terms have changed
      counted = current;
      setText(label, current.ttl_ms ? "expires in " : ""); // otherwise, the countdown reads "no expiry"
      startCountdown(remaining, current.ttl_ms);
    };
    return [item, update];
  }
}

function describeLock(lock, holderCount, delayMs) {
  const delay =
    delayMs > 0 ? ` A former holder's lock-delay or minimum hold time ends in ${formatDuration(delayMs)}.` : "";
  if (!lock) return `This lock is not held.${delay}`;
  const { mode, limit, waiter_count } = lock;
  if (mode === "marker") return "This key is not a lock. It records a success of resplock run --once.";
  if (mode === "data") return "This key is not a lock. It holds data.";
  const kind = mode === "semaphore" ? `semaphore with ${pluralize(limit, "permit")}` : `${mode} lock`;
  const holders = holderCount ? pluralize(holderCount, "holder") : "no holder";
  return `${capitalize(kind)}, ${holders}, ${formatCount(waiter_count)} waiting.${delay}`;
}

function waiterItem(waiter) {
  const waited = el("span", { class: "number" });
  const details = [waiter.client && `client ${waiter.client}`, waiter.priority && `priority ${waiter.priority}`];
  const item = el(
    "li",
    {},
    el("div", {}, truncated("span", waiter.owner, "name"), truncated("small", details.filter(Boolean).join(" · "))),
    waited,
  );
  return [item, ({ enqueued_at }) => setText(waited, `for ${formatDuration(now() - enqueued_at)}`)];
}
