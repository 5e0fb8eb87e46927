// Draws items (see records.js) as bars on a time axis. Each bar is a button whose label has its details.

import { el, formatDate, formatTime, renderList, setText } from "./dom.js";

const LABELED_LANES_MAX = 8; // a track with more lanes has thin bars without names
const LANES_MAX = 40;
const TICK_SPACING_PX = 80;
const DAY_S = 86_400;
const TICK_STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, DAY_S];
const LEGEND = [
  ["hold", "Held"],
  ["hold lost marked", "Ended abnormally"],
  ["wait", "Waiting"],
  ["wait marked", "Not granted"],
  ["gap", "Incomplete history"],
];

/**
 * Create a timeline. onSelect(item) is called when a bar is clicked or focused. The returned object has:
 *   element
 *   show({holds, waits, gaps}, {from, to, now}, selectedKey)
 *                    draws the items, and returns how many did not fit because too many were concurrent
 */
export function timeline(onSelect) {
  const tracks = { holds: track("Holders", onSelect), waits: track("Waiters", onSelect), gaps: track("Gaps", onSelect) };
  const axis = el("div", { class: "axis", "aria-hidden": "true" });
  const legend = LEGEND.map(([classes, label]) => el("li", {}, el("span", { class: `bar ${classes}` }), label));
  const element = el(
    "div",
    { class: "history" },
    el("div", { class: "timeline" }, ...Object.values(tracks).flatMap((each) => each.elements), axis),
    el("ul", { class: "legend hint", "aria-hidden": "true" }, ...legend),
  );
  const show = (items, range, selectedKey) => {
    renderList(axis, ticks(range, axis.clientWidth), (tick) => `${tick.at} ${tick.label}`, tickMark);
    for (const each of tracks.gaps.elements) each.hidden = items.gaps.length === 0;
    return Object.entries(tracks).reduce((sum, [name, each]) => sum + each.show(items[name], range, selectedKey), 0);
  };
  return { element, show };
}

/** Create a row of bars. It is a single tab stop, and the arrow keys move between its bars. */
function track(title, onSelect) {
  const onkeydown = (event) => {
    const target = {
      ArrowLeft: event.target.previousElementSibling,
      ArrowRight: event.target.nextElementSibling,
      Home: bars.firstElementChild,
      End: bars.lastElementChild,
    }[event.key];
    if (target === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    target?.focus();
  };
  const bars = el("div", { class: "track", role: "toolbar", "aria-label": title, onkeydown });
  const show = (items, range, selectedKey) => {
    const placed = assignLanes(items);
    const lanes = Math.max(1, ...placed.map(({ lane }) => lane + 1));
    bars.style.setProperty("--lanes", lanes);
    bars.classList.toggle("dense", lanes > LABELED_LANES_MAX);
    const tabStop = placed.find(({ item }) => item.key === selectedKey) ?? placed.at(-1);
    renderList(
      bars,
      placed.map((each) => ({ ...each, range, isTabStop: each === tabStop, isSelected: each.item.key === selectedKey })),
      ({ item }) => item.key,
      () => bar(onSelect),
    );
    return items.length - placed.length;
  };
  return { elements: [el("h3", {}, title), bars], show };
}

/** Put each item in the first lane that is free when it starts. Items that find none are omitted. */
function assignLanes(items) {
  const ends = [];
  const placed = [];
  for (const item of [...items].sort((a, b) => a.first - b.first)) {
    const free = ends.findIndex((end) => end < item.first);
    const lane = free < 0 ? ends.length : free;
    if (lane === LANES_MAX) continue;
    ends[lane] = item.last;
    placed.push({ item, lane });
  }
  return placed;
}

function bar(onSelect) {
  let current;
  const select = () => onSelect(current);
  const name = el("span", { class: "name" });
  const button = el("button", { type: "button", onclick: select, onfocus: select }, name);
  const update = ({ item, lane, range, isTabStop, isSelected }) => {
    current = item;
    const [left, right] = [item.from, item.to ?? range.now].map((ms) => percent(ms, range));
    // A hold or wait that ends after the range must not look as if it ended at the edge.
    const continues = item.to === null || item.to > range.to;
    button.className = `bar ${item.kind}`;
    button.classList.toggle("lost", item.isAbnormal && item.kind === "hold");
    button.classList.toggle("marked", item.isAbnormal && !continues);
    button.classList.toggle("open", continues && item.kind !== "gap");
    button.style.setProperty("--lane", lane);
    button.style.left = `${left}%`;
    button.style.width = `${Math.max(right - left, 0)}%`;
    button.tabIndex = isTabStop ? 0 : -1;
    button.ariaCurrent = isSelected ? "true" : null;
    button.title = button.ariaLabel = `${item.name && `${item.name}: `}${item.status}. ${item.details}`;
    setText(name, item.name);
  };
  return [button, update];
}

/** Return the position of a time in a range, from 0 to 100. */
function percent(ms, { from, to }) {
  return Math.min(Math.max((100 * (ms - from)) / (to - from), 0), 100);
}

/** Return ticks at round local times, far enough apart and from the edges for their labels to fit. */
function ticks(range, width) {
  const spacing = ((range.to - range.from) * TICK_SPACING_PX) / Math.max(width, TICK_SPACING_PX);
  const stepS = TICK_STEPS_S.find((step) => step * 1000 >= spacing) ?? Math.ceil(spacing / 1000 / DAY_S) * DAY_S;
  const step = stepS * 1000;
  const offset = (ms) => new Date(ms).getTimezoneOffset() * 60_000;
  const found = [];
  const start = range.from + spacing / 3;
  for (let round = Math.ceil((start - offset(start)) / step) * step; ; round += step) {
    const at = round + offset(stepS < 3600 ? start : round + offset(start)); // follows daylight saving time
    if (at > range.to - spacing / 3) return found;
    const time = formatTime(at);
    const label = time === "00:00:00" || stepS >= DAY_S ? formatDate(at) : stepS < 60 ? time : time.slice(0, 5);
    found.push({ at, label, left: percent(at, range) });
  }
}

function tickMark({ label }) {
  const mark = el("span", {}, label);
  return [mark, ({ left }) => (mark.style.left = `${left}%`)];
}
