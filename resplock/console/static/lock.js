// The lock details view: holders, queue, timeline, and the dialog that breaks a lock.

import { get, poll, post, RequestError } from "./api.js";
import {
  el,
  formatCount,
  formatDuration,
  formatTime,
  pluralize,
  renderList,
  setText,
  startCountdown,
  truncated,
} from "./dom.js";
import { lockHistory } from "./lock_history.js";
import { holderName } from "./lock_table.js";
import { lastSearch } from "./locks.js";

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

  const refresh = poll(async () => {
    let response;
    try {
      response = await get("api/lock", { id, brief: 1 }, signal);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      setText(state, error.message);
      return 2000;
    }
    const { lock } = response;
    setText(name, response.name);
    setText(state, lock ? describeLock(lock) : "This lock is not held.");
    if (lock) current.hidden = false; // never hidden again, so that the timeline does not jump
    const held = lock?.holders ?? [];
    renderList(
      holders,
      held,
      (holder) => `${holder.owner} ${holder.version}`,
      (holder) => holderItem(holder, response.name, () => refresh()),
    );
    const others = (lock?.holder_count ?? 0) - held.length;
    setText(moreHolders, held.length === 0 ? "No holders." : others > 0 ? `and ${formatCount(others)} more` : "");
    const waiters = lock?.waiters ?? [];
    renderList(queue, waiters, (waiter) => waiter.owner, waiterItem);
    const more = (lock?.waiter_count ?? 0) - waiters.length;
    setText(noQueue, waiters.length === 0 ? "No waiters." : more > 0 ? `and ${formatCount(more)} more` : "");
    past.setQueue(waiters, more);
    return 1000;
  }, signal);

  function holderItem(holder, lockName, done) {
    const label = el("span");
    const remaining = el("span");
    const open = () => breakLock({ id, lockName, holder, done });
    const details = [
      `fencing token ${holder.version}`,
      holder.acquired_at ? `since ${formatTime(holder.acquired_at)}` : "",
      holder.permits > 1 ? pluralize(holder.permits, "permit") : "",
      holder.slot === null ? "" : `slot ${holder.slot}`,
      holder.client_name && `owner ${holder.owner}`,
      holder.client && `client ${holder.client}`,
      ...Object.entries(holder.metadata).map(([field, value]) => `${field}=${value}`),
    ];
    const item = el(
      "li",
      {},
      el("div", { class: "name scroll" }, holderName(holder)),
      el("span", { class: "number" }, label, remaining),
      el(
        "button",
        { type: "button", class: "danger", onclick: open, "aria-label": `Break the lock held by ${holder.owner}` },
        "Break…",
      ),
      el("small", { class: "scroll" }, details.filter(Boolean).join(" · ")),
    );
    const update = ({ ttl_ms }) => {
      setText(label, ttl_ms ? "expires in " : ""); // otherwise, the countdown reads "no expiry"
      startCountdown(remaining, ttl_ms);
    };
    return [item, update];
  }
}

function describeLock({ mode, limit, holder_count, waiter_count }) {
  if (mode === "marker") return "This key is not a lock. It records a success of resplock run --once.";
  const kind = mode === "semaphore" ? `semaphore with ${pluralize(limit, "permit")}` : `${mode} lock`;
  return `${kind}, ${holder_count ? pluralize(holder_count, "holder") : "free"}, ${formatCount(waiter_count)} waiting`;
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
  return [item, ({ enqueued_at }) => setText(waited, `for ${formatDuration(Date.now() - enqueued_at)}`)];
}

// --- break dialog ----------------------------------------------------------------------------------

function breakLock({ id, lockName, holder, done }) {
  const reason = el("input", {
    id: "reason",
    maxlength: "250",
    autocomplete: "off",
    placeholder: "Host was decommissioned",
  });
  const errorText = el("p", { class: "error", role: "alert" });
  const confirm = el("button", { class: "danger" }, "Break lock");
  const submit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    setText(errorText, "");
    try {
      await post("api/break", { id, version: holder.version, reason: reason.value });
      dialog.close();
      done();
    } catch (error) {
      setText(errorText, error.message);
      confirm.disabled = false;
    }
  };
  const dialog = el(
    "dialog",
    { "aria-labelledby": "break-title", onclose: () => dialog.remove() },
    el(
      "form",
      { onsubmit: submit },
      el("h2", { id: "break-title" }, "Break ", truncated("span", lockName, "name"), "?"),
      el(
        "p",
        {},
        truncated("span", holder.client_name ? `${holder.client_name} (owner ${holder.owner})` : holder.owner, "name"),
        " will lose the lock, and the next waiter will acquire it. ",
        "The application may keep working until it detects the loss.",
      ),
      el("label", { for: "reason" }, "Reason (recorded in the audit log and the history)"),
      reason,
      errorText,
      el(
        "div",
        { class: "buttons" },
        el("button", { type: "button", onclick: () => dialog.close() }, "Cancel"),
        confirm,
      ),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  reason.focus();
}
