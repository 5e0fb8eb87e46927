// The contention view: the locks that clients waited for longest in a time range, and the holders they waited for.

import { el, formatCount, formatElapsed, formatMoment, renderList, setText, truncated } from "./dom.js";
import { coverageList, pollHistory } from "./history.js";
import { timeRange } from "./time_range.js";

const COLUMNS = ["Lock", "Total wait", "Waits", "Longest wait", "Caused by"];
const HOLDERS_SHOWN = 3;
const DEBOUNCE_MS = 250;

export function showContention(main, { query, signal }) {
  let name = query.get("name") ?? "";
  const params = () => ({ ...range.value(), ...(name && { name }) });
  const search = () => {
    name = input.value;
    history.replaceState(null, "", `#/contention?${new URLSearchParams(params())}`);
    refresh();
  };
  let debounce;
  const oninput = () => {
    clearTimeout(debounce);
    debounce = setTimeout(search, DEBOUNCE_MS);
  };
  signal.addEventListener("abort", () => clearTimeout(debounce));

  const range = timeRange(query, search);
  const input = el("input", {
    id: "search-name",
    type: "search",
    placeholder: "orders or orders/*",
    autocapitalize: "none",
    spellcheck: "false",
    value: name,
    oninput,
  });
  range.element.prepend(el("div", {}, el("label", { for: input.id }, "Name"), input));
  const coverage = coverageList();
  const rows = el("tbody");
  const headers = COLUMNS.map((label) => el("th", { scope: "col" }, label));
  const table = el("table", { class: "ranking", hidden: true }, el("thead", {}, el("tr", {}, ...headers)), rows);
  const summary = el("p", { class: "hint" }, "Loading…");
  main.replaceChildren(
    el("h1", {}, "Most contended locks"),
    el(
      "section",
      { class: "card history", "aria-label": "Most contended locks" },
      range.element,
      coverage.element,
      table,
      summary,
    ),
  );

  const show = (answer) => {
    const { locks = [], from_ms, to_ms } = answer;
    coverage.show(answer.coverage);
    table.hidden = locks.length === 0;
    summary.hidden = Boolean(answer.coverage.unavailable);
    if (answer.coverage.unavailable) return;
    range.show(from_ms, to_ms);
    const context = { most_ms: locks[0]?.waited_ms, query: new URLSearchParams(range.value()) };
    renderList(rows, locks.map((lock) => ({ ...lock, ...context })), (lock) => lock.id, lockRow);
    const found = locks.length ? "Ranked by the waiting time" : "No waits recorded";
    setText(summary, `${found} from ${formatMoment(from_ms)} to ${formatMoment(to_ms)}, extended to whole minutes.`);
  };
  const refresh = pollHistory("api/contention", params, show, signal);
}

function lockRow({ key }) {
  const link = truncated("a", key);
  const [total, share, causes] = [el("span"), el("div", { class: "share" }), el("ol")];
  const cell = (index, ...children) => el("td", { "data-label": COLUMNS[index] }, ...children);
  const [waits, longest] = [cell(2), cell(3)];
  const row = el(
    "tr",
    {},
    el("th", { scope: "row" }, link),
    cell(1, el("div", {}, total, share)),
    waits,
    longest,
    cell(4, el("div", {}, causes)),
  );
  const update = (lock) => {
    link.href = `#/lock/${lock.id}?${lock.query}`;
    setText(total, formatElapsed(lock.waited_ms));
    share.style.width = `${(100 * lock.waited_ms) / (lock.most_ms || 1)}%`;
    setText(waits, formatCount(lock.waits));
    setText(longest, lock.longest_ms ? formatElapsed(lock.longest_ms) : "–");
    const holders = lock.holders.slice(0, HOLDERS_SHOWN).map((each) => ({ ...each, total_ms: lock.waited_ms }));
    renderList(causes, holders, ({ holder, user }) => `${user} ${holder}`, causeItem);
  };
  return [row, update];
}

function causeItem({ holder, user }) {
  const amount = el("span", { class: "hint" });
  const update = ({ caused_ms, total_ms }) => {
    const percent = Math.round((100 * caused_ms) / (total_ms || 1));
    setText(amount, ` ${formatElapsed(caused_ms)} (${percent}%)${user ? `, user ${user}` : ""}`);
  };
  return [el("li", {}, truncated("span", holder, "name"), amount), update];
}
