// The dialog that breaks one hold of a lock. It closes by itself only if the hold is known to be broken.

import { AuthError, connection, get, NoReplyError, post } from "./api.js";
import { capitalize, el, formatDuration, pluralize, setText, truncated } from "./dom.js";
import { describeOwner, holderName } from "./lock_table.js";

const REASON_BYTES_MAX = 256; // the limit of LOCK.BREAK

/** Open the dialog. done() is called after each attempt. The dialog closes when the signal is aborted. */
export function breakDialog({ id, lockName, holder, done, signal }) {
  const name = holderName(holder);
  const reason = el("input", {
    id: "reason",
    autocomplete: "off",
    placeholder: "Host was decommissioned",
    oninput: checkReason,
  });
  const consequence = el("span", {}, "Others can acquire it once any lock-delay has passed.");
  const errorText = el("p", { class: "error", role: "alert" });
  const confirm = el("button", { class: "danger" }, "Break lock");

  function checkReason() {
    // encodeInto stops before the first character that does not fit.
    const { read } = new TextEncoder().encodeInto(reason.value, new Uint8Array(REASON_BYTES_MAX));
    const excess = [...reason.value.slice(read)].length;
    reason.setCustomValidity(excess ? `The reason is ${pluralize(excess, "character")} too long.` : "");
    setText(errorText, reason.validationMessage);
  }

  const submit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    setText(errorText, "");
    try {
      await post("api/break", { id, version: holder.version, reason: reason.value });
      dialog.close();
    } catch (error) {
      if (error instanceof AuthError) return connection.loggedOut();
      const doubt = error instanceof NoReplyError ? ", so the outcome is unknown." : "";
      setText(errorText, capitalize(error.message) + doubt);
      confirm.disabled = false;
    }
    done();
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
        truncated("span", name === holder.owner ? name : `${name} (${describeOwner(holder)})`, "name"),
        " will lose the lock. ",
        consequence,
        " The application may keep working until it detects the loss.",
        holder.owner_masked ? " If this key holds data instead of a lock, the data is deleted." : "",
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
  signal.addEventListener("abort", () => dialog.close());
  document.body.append(dialog);
  dialog.showModal();
  reason.focus();

  // The page's own copy of the terms may be older than this hold. On an error, the general sentence stays.
  const show = (terms) => terms && setText(consequence, describeDelay(terms.delays[holder.version]));
  get("api/break-terms", { id }, signal).then(show, () => {});
}

function describeDelay(delay_ms) {
  if (!delay_ms) return "It has no lock-delay.";
  return `Its lock-delay or minimum hold time then keeps others out for ${formatDuration(delay_ms)}.`;
}
