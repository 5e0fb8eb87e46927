// DOM helpers and formatting. Data is always inserted as text and never parsed as HTML.

/** Explicit ARIA roles for tables. Browsers drop the implicit ones when the phone layout sets `display: block`. */
const ROLES = { table: "table", thead: "rowgroup", tbody: "rowgroup", tr: "row", td: "cell" };
const HEADERS = { col: "columnheader", row: "rowheader" };

/** Create an element. Properties that start with "on" are event listeners. Null and false values are skipped. */
export function el(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  const role = ROLES[tag] ?? HEADERS[properties.scope];
  if (role) element.setAttribute("role", role);
  for (const [name, value] of Object.entries(properties)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

/** Set an element's text, unless it is unchanged, so that a refresh keeps the user's selection. */
export function setText(element, text) {
  if (element.textContent !== String(text)) element.textContent = text;
}

/** Create an element that truncates its text to a few lines. Its tooltip shows the full text. */
export function truncated(tag, text, className = "") {
  return el(tag, { class: `truncate ${className}`, title: text }, text);
}

/** Create a text input for a search, or a checkbox if there is no hint. query has its initial value. */
export function searchInput({ name, hint }, query, oninput = null) {
  const text = { type: "search", placeholder: hint, autocapitalize: "none", spellcheck: "false" };
  const own = hint ? { ...text, value: query.get(name) } : { type: "checkbox", checked: query.has(name) };
  return el("input", { id: `search-${name}`, name, oninput, ...own });
}

/** Return the names and values of the search inputs that are not empty. */
export function readSearch(inputs) {
  const pairs = inputs.map(({ name, type, value, checked }) => [name, type === "search" ? value : +checked]);
  return pairs.filter(([, value]) => value);
}

/** Return an element with a form control and its label. */
export function labeled(label, input) {
  if (input.type === "checkbox") return el("label", { class: "check" }, input, label);
  return el("div", {}, el("label", { for: input.id }, label), input);
}

/**
 * Render one child per item. Children are reused by keyOf(item), which preserves focus and selection.
 * make(item) returns [element, update] for a new key. update(item) is called on every render, including the first.
 */
export function renderList(parent, items, keyOf, make) {
  const focused = document.activeElement;
  const previous = parent.renderedItems ?? new Map();
  const entries = new Map();
  for (const item of items) {
    const key = keyOf(item);
    const entry = entries.get(key) ?? previous.get(key) ?? make(item);
    previous.delete(key);
    entries.set(key, entry);
    entry[1](item);
  }
  for (const [element] of previous.values()) element.remove();
  let next = parent.firstChild;
  for (const [element] of entries.values()) {
    if (element === next) next = next.nextSibling;
    else parent.insertBefore(element, next);
  }
  parent.renderedItems = entries;
  // Moving an element removes its focus, so restore it.
  if (parent.contains(focused) && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

const numberFormat = new Intl.NumberFormat("en");
const timeFormat = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const dateFormat = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });

export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export function formatCount(number) {
  return number === null || number === undefined ? "–" : numberFormat.format(number);
}

/** Format a count with its noun: "1 lock", "2 locks". */
export function pluralize(number, noun) {
  return `${formatCount(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function formatDuration(ms) {
  const seconds = Math.max(Math.ceil(ms / 1000), 0);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  const hours = Math.floor(seconds / 3600);
  if (hours < 48) return `${hours} h ${Math.floor((seconds % 3600) / 60)} min`;
  return `${formatCount(Math.floor(hours / 24))} d ${hours % 24} h`;
}

/** Like formatDuration, but with fractions of a second for short durations. */
export function formatElapsed(ms) {
  if (ms < 1000) return `${Math.max(ms, 0)} ms`;
  return ms < 60_000 ? `${Math.floor(ms / 100) / 10} s` : formatDuration(ms);
}

export function formatTime(ms) {
  return timeFormat.format(ms);
}

export function formatDate(ms) {
  return dateFormat.format(ms);
}

/** Format a time, with its date unless that is today. */
export function formatMoment(ms) {
  const isToday = new Date(ms).toDateString() === new Date(now()).toDateString();
  return isToday ? formatTime(ms) : `${formatDate(ms)} ${formatTime(ms)}`;
}

// --- the cluster's clock -----------------------------------------------------------------------------

let clockOffset = 0;

/** Return the cluster's Unix time in milliseconds. Its times must not be compared with the browser's clock. */
export function now() {
  return Date.now() + clockOffset;
}

export function setClock(now_ms) {
  clockOffset = now_ms - Date.now();
}

// --- countdowns --------------------------------------------------------------------------------------

const deadlines = new WeakMap();

/** Convert a remaining TTL to a deadline on the clock of performance.now(). A TTL of 0 means no expiry. */
export function deadlineOf(ttl_ms) {
  return ttl_ms ? performance.now() + ttl_ms : Infinity;
}

export function formatRemaining(deadline) {
  return deadline === Infinity ? "no expiry" : formatDuration(deadline - performance.now());
}

/** Count down the remaining TTL in an element. */
export function startCountdown(element, ttl_ms) {
  deadlines.set(element, deadlineOf(ttl_ms));
  element.classList.add("countdown");
  renderCountdown(element);
}

function renderCountdown(element) {
  setText(element, formatRemaining(deadlines.get(element)));
}

setInterval(() => document.querySelectorAll(".countdown").forEach(renderCountdown), 500);
