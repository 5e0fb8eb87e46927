// The history of one lock: its timeline, the details of the selected bar, and the same records as lists.

import { el, formatCount, formatMoment, renderList, setText, setTruncatedText } from "./dom.js";
import { coverageList, pollHistory } from "./history.js";
import { gapItems, holdItem, waiterItem, waitItem } from "./records.js";
import { timeRange } from "./time_range.js";
import { timeline } from "./timeline.js";

const ZOOM_MARGIN_MIN_MS = 2000;
const TIME_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/**
 * Create the history sections of a lock's view. onName(name) is called with the lock's name, because the history
 * is available even without a quorum. Returns their `elements`, and setQueue(waiters, unlisted), which adds the
 * current waiters and the number of those that are not listed.
 */
export function lockHistory(id, query, signal, onName) {
  let answer = null;
  let queue = { waiters: [], unlisted: 0 };
  let selected = null;

  const range = timeRange(query, () => {
    history.replaceState(null, "", `#/lock/${id}?${new URLSearchParams(range.value())}`);
    refresh();
  });
  const chart = timeline((item) => {
    selected = item;
    render();
  });
  const zoom = () => {
    const to = selected.to ?? answer.now_ms;
    const from = selected.from || answer.from_ms;
    const margin = Math.max((to - from) / 2, ZOOM_MARGIN_MIN_MS);
    range.set(from - margin, to + margin);
  };
  const coverage = coverageList();
  const period = el("p", { class: "hint" }, "Loading…");
  const prompt = el("div", { class: "hint" }, "Select a bar to see its details. The arrow keys move between bars.");
  const [description, describe] = itemText("div");
  const zoomButton = el("button", { type: "button", onclick: zoom }, "Zoom to");
  const selection = el("div", { class: "selection", hidden: true }, prompt, description, zoomButton);
  const onlyLost = el("input", { type: "checkbox", onchange: () => render() });
  const holds = recordList("Holds", el("label", { class: "check" }, onlyLost, "Only abnormal ends"));
  const waits = recordList(
    "Waits",
    el("p", { class: "hint" }, "Waits under 1 s are not recorded. A polling client appears when its wait ends."),
  );
  const lists = el("div", { class: "columns even", hidden: true }, holds.element, waits.element);
  const card = el(
    "section",
    { class: "card history", "aria-label": "Timeline" },
    el("h2", {}, "Timeline"),
    range.element,
    period,
    coverage.element,
    chart.element,
    selection,
  );
  chart.element.hidden = true;

  function render() {
    if (!answer) return;
    const isAvailable = !answer.coverage.unavailable;
    for (const element of [range.element, period, chart.element, selection, lists]) element.hidden = !isAvailable;
    if (!isAvailable) return coverage.show(answer.coverage);

    const times = { from: answer.from_ms, to: answer.to_ms, now: answer.now_ms };
    const current = queue.waiters.map(waiterItem).filter((item) => range.value().last || item.from <= times.to);
    // A wait that has just ended can be in both sources. The finished one wins.
    const unique = new Map([...current, ...answer.waits].map((item) => [item.key, item]));
    const items = { holds: answer.holds, waits: [...unique.values()].sort((a, b) => b.from - a.from), gaps: answer.gaps };
    selected = Object.values(items).flat().find((item) => item.key === selected?.key);
    const omitted = chart.show(items, times, selected?.key);

    setText(period, `${formatMoment(times.from)} to ${formatMoment(times.to)} (${TIME_ZONE})`);
    coverage.show(
      answer.coverage,
      omitted && `Too many records are concurrent to draw them all: the lists have ${formatCount(omitted)} more.`,
      queue.unlisted > 0 && `The last ${formatCount(queue.unlisted)} of the current waiters are not shown.`,
    );
    prompt.hidden = Boolean(selected);
    description.hidden = zoomButton.hidden = !selected;
    if (selected) describe(selected);
    holds.show(items.holds.filter((item) => item.isAbnormal || !onlyLost.checked));
    waits.show(items.waits);
  }

  const show = (response) => {
    answer = response;
    if (answer.name !== undefined) onName(answer.name);
    if (!answer.coverage.unavailable) {
      answer.holds = answer.holds.map(holdItem);
      answer.waits = answer.waits.map(waitItem);
      answer.gaps = answer.coverage.gaps.flatMap(gapItems);
      range.show(answer.from_ms, answer.to_ms);
    }
    render();
  };
  const refresh = pollHistory("api/timeline", () => ({ id, ...range.value() }), show, signal);
  addEventListener("resize", render, { signal });

  const setQueue = (waiters, unlisted) => {
    if (JSON.stringify(queue) === JSON.stringify({ waiters, unlisted })) return;
    queue = { waiters, unlisted };
    render();
  };
  return { elements: [card, lists], setQueue };
}

function recordList(title, control) {
  const list = el("ol", { class: "records", tabindex: 0, "aria-label": title });
  const empty = el("p", { class: "hint" }, "None recorded in this time range.");
  const show = (items) => {
    renderList(list, items, (item) => item.key, () => itemText("li"));
    list.hidden = items.length === 0;
    empty.hidden = items.length > 0;
  };
  return { element: el("section", { class: "card history" }, el("h2", {}, title), control, list, empty), show };
}

/** Create an element that shows an item as text. For use with renderList. */
function itemText(tag) {
  const name = el("span", { class: "name truncate" });
  const status = el("span", { class: "tag" });
  const details = el("small");
  const update = (item) => {
    setTruncatedText(name, item.name);
    setText(status, item.status);
    status.classList.toggle("lost", item.isAbnormal);
    setText(details, item.details);
  };
  return [el(tag, {}, el("div", {}, name, " ", status, details)), update];
}
