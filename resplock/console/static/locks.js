// The lock list view: search results and the longest queues.

import { get, poll, RequestError } from "./api.js";
import { el, formatCount, pluralize, renderList, setText, startCountdown, stopCountdown } from "./dom.js";
import { subscribe } from "./overview.js";

const FIELDS = [
  { name: "name", label: "Name", hint: "orders or orders/*" },
  { name: "owner", label: "Owner", hint: "worker or worker-*" },
  { name: "metadata", label: "Metadata", hint: "host=web-1" },
];
const TYPING_MS = 250;
const PAGE_LOCKS = 50;
const REFRESH_MS = 1000;

/** The query string of the most recent list view, for the link back from a lock's details. */
export let lastSearch = "";

export function showLocks(main, { query, signal }) {
  let cursors = [""]; // where the pages up to the present one begin
  let next = "";

  const inputs = FIELDS.map(({ name, hint }) =>
    el("input", {
      id: `search-${name}`,
      name,
      type: "search",
      placeholder: hint,
      autocapitalize: "none",
      spellcheck: "false",
      value: query.get(name) ?? "",
    }),
  );
  const contested = el("input", {
    id: "search-contested",
    name: "contested",
    type: "checkbox",
    checked: query.has("contested"),
  });
  const rows = el("tbody");
  const summary = el("p", { class: "summary", role: "status" }, "Searching…");
  const back = el("button", { type: "button", onclick: () => turn(() => cursors.pop()) }, "Previous page");
  const forward = el("button", { type: "button", onclick: () => turn(() => cursors.push(next)) }, "Next page");
  const queues = el("ol", { class: "queues" });
  const noQueues = el("p", { class: "hint" }, "No waiters.");
  const tiles = el("dl", { class: "tiles" });

  const search = () => {
    const params = new URLSearchParams();
    for (const input of inputs) if (input.value) params.set(input.name, input.value);
    if (contested.checked) params.set("contested", "1");
    return params;
  };
  const remember = () => {
    const params = String(search());
    lastSearch = params && `?${params}`;
  };
  remember();
  const turn = (change) => {
    change();
    refresh();
    scrollTo(0, 0);
  };
  let typing;
  const searchAgain = () => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      remember();
      history.replaceState(null, "", `#/locks${lastSearch}`);
      cursors = [""];
      setText(summary, "Searching…");
      refresh();
    }, TYPING_MS);
  };

  main.replaceChildren(
    el("h1", { class: "visually-hidden" }, "Locks"),
    tiles,
    el(
      "form",
      {
        class: "search card",
        role: "search",
        oninput: searchAgain,
        onsubmit: (event) => event.preventDefault(),
      },
      ...FIELDS.map(({ name, label }, index) =>
        el("div", {}, el("label", { for: `search-${name}` }, label), inputs[index]),
      ),
      el("label", { class: "check" }, contested, "Only locks with waiters"),
    ),
    el(
      "div",
      { class: "columns" },
      el(
        "section",
        { class: "card", "aria-label": "Matching locks" },
        el(
          "table",
          { class: "locks" },
          el(
            "thead",
            {},
            el(
              "tr",
              {},
              ...["Lock", "Holder", "Expires in", "Fencing token", "Waiters"].map((name) =>
                el("th", { scope: "col" }, name),
              ),
            ),
          ),
          rows,
        ),
        el("div", { class: "pages" }, summary, back, forward),
      ),
      el("section", { class: "card" }, el("h2", {}, "Longest queues"), queues, noQueues),
    ),
  );

  const currentQuery = () => ({ ...Object.fromEntries(search()), cursor: cursors.at(-1) });
  let shown = ""; // the search whose locks are in the table

  const refresh = poll(async () => {
    const query = currentQuery();
    const asked = JSON.stringify(query);
    const found = [];
    let pause = 0;
    do {
      let page;
      try {
        page = await get("api/locks", { ...query, count: PAGE_LOCKS - found.length }, signal);
      } catch (error) {
        if (!(error instanceof RequestError)) throw error;
        renderList(rows, [], String, lockRow);
        setText(summary, error.message);
        return REFRESH_MS;
      }
      if (asked !== JSON.stringify(currentQuery())) return 0; // another search has begun
      found.push(...page.locks);
      pause += page.pause_ms;
      query.cursor = page.cursor;
      if (asked !== shown || !query.cursor || found.length === PAGE_LOCKS) show(found, query.cursor);
    } while (query.cursor && found.length < PAGE_LOCKS);
    shown = asked;
    return Math.max(pause, REFRESH_MS);
  }, signal);

  const show = (found, cursor) => {
    const isSearching = cursor && found.length < PAGE_LOCKS;
    next = isSearching ? "" : cursor;
    found.sort((one, other) => (one.name < other.name ? -1 : 1));
    renderList(rows, found, (lock) => lock.id, lockRow);
    back.disabled = cursors.length === 1;
    forward.disabled = !next;
    const page = cursors.length > 1 || next ? ` on page ${cursors.length}` : "";
    if (isSearching) setText(summary, `${pluralize(found.length, "lock")} so far. Searching…`);
    else setText(summary, found.length ? pluralize(found.length, "lock") + page : "No matching locks.");
  };

  const showCluster = ({ contended, stats }) => {
    renderList(queues, contended, (lock) => lock.id, queueRow);
    noQueues.hidden = contended.length > 0;
    const numbers = [
      ["Locks held", stats.active_locks],
      ["Waiters", stats.waiters],
      ["Grants per second", stats.acquisitions_per_s],
      ["Average hold time", stats.average_hold_ms === undefined ? null : `${formatCount(stats.average_hold_ms)} ms`],
    ];
    renderList(tiles, numbers, ([name]) => name, tile);
  };
  subscribe(showCluster, signal);
}

/** Create a tile that shows a labeled number. For use with renderList. */
export function tile([name]) {
  const value = el("dd");
  return [
    el("div", {}, el("dt", {}, name), value),
    ([, number]) => setText(value, typeof number === "string" ? number : formatCount(number)),
  ];
}

function lockRow(lock) {
  const kind = el("span", { class: "tag" });
  const holder = el("td", { "data-label": "Holder" });
  const remaining = el("span");
  const token = el("td", { "data-label": "Fencing token", class: "number" });
  const waiting = el("td", { "data-label": "Waiters", class: "number" });
  const row = el(
    "tr",
    {},
    el("th", { scope: "row" }, el("a", { href: `#/lock/${lock.id}` }, lock.name), kind),
    holder,
    el("td", { "data-label": "Expires in", class: "number" }, remaining),
    token,
    waiting,
  );
  const owner = el("span", { class: "name" });
  const others = el("span");
  const metadata = el("small");
  holder.append(owner, others, metadata);
  const update = ({ mode, holder_count, holders: [first], version, waiter_count }) => {
    setText(kind, mode === "exclusive" ? "" : mode);
    setText(owner, first?.owner ?? "–");
    setText(others, holder_count > 1 ? ` and ${formatCount(holder_count - 1)} more` : "");
    setText(
      metadata,
      Object.entries(first?.metadata ?? {})
        .map((pair) => pair.join("="))
        .join("  "),
    );
    if (first) startCountdown(remaining, first.ttl_ms);
    else stopCountdown(remaining, "–");
    setText(token, version || "–");
    setText(waiting, waiter_count || "–");
  };
  return [row, update];
}

function queueRow(lock) {
  const number = el("span", { class: "number" });
  return [
    el("li", {}, el("a", { href: `#/lock/${lock.id}` }, lock.name), number),
    ({ waiter_count }) => setText(number, `${formatCount(waiter_count)} waiting`),
  ];
}
