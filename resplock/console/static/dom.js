// Elements, and the text of times and numbers. Data only ever becomes text: nothing here parses HTML.

/** What the parts of a table are. On phones the style sheet shows them as blocks, and browsers forget it then. */
const ROLES = { table: "table", thead: "rowgroup", tbody: "rowgroup", tr: "row", td: "cell" };
const HEADERS = { col: "columnheader", row: "rowheader" };

/** Make an element. Properties that begin with "on" are listeners; null and false ones are left out. */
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

/** Set the text of an element, if it has changed: a selection in it then stays. */
export function setText(element, text) {
  if (element.textContent !== String(text)) element.textContent = text;
}

/**
 * Show one child for each item, and keep those that are there already, with the focus.
 * make(item) returns [element, update]; update(item) is called at once and whenever the item comes again.
 */
export function renderList(parent, items, keyOf, make) {
  const focused = document.activeElement;
  const previous = parent.renderedItems ?? new Map();
  const entries = new Map();
  for (const item of items) {
    const key = keyOf(item);
    const entry = previous.get(key) ?? make(item);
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
  // An element that is moved loses the focus.
  if (parent.contains(focused) && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

const numberFormat = new Intl.NumberFormat("en");

export function formatCount(number) {
  return number === null || number === undefined ? "–" : numberFormat.format(number);
}

/** "1 lock", "2 locks" */
export function pluralize(number, noun) {
  return `${formatCount(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function formatDuration(ms) {
  const seconds = Math.max(Math.ceil(ms / 1000), 0);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  return `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`;
}

export function formatTime(ms) {
  return new Date(ms).toLocaleTimeString("en-GB");
}

// --- times that run down -----------------------------------------------------------------------------

const deadlines = new WeakMap();

/** Let an element show how much of a time to live is left. 0 is for ever. */
export function startCountdown(element, ttl_ms) {
  deadlines.set(element, ttl_ms ? performance.now() + ttl_ms : Infinity);
  element.classList.add("countdown");
  renderCountdown(element);
}

/** Let an element show a text again. */
export function stopCountdown(element, text) {
  element.classList.remove("countdown");
  setText(element, text);
}

function renderCountdown(element) {
  const deadline = deadlines.get(element);
  setText(element, deadline === Infinity ? "no expiry" : formatDuration(deadline - performance.now()));
}

setInterval(() => document.querySelectorAll(".countdown").forEach(renderCountdown), 500);
