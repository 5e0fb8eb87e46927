// The cluster view: the nodes, counters and charts.

import { chart } from "./charts.js";
import { el, formatCount, renderList, setText } from "./dom.js";
import { tile } from "./locks.js";
import { subscribe } from "./overview.js";

const COLUMNS = ["Node", "Role", "Address", "Lag", "Priority", "Version", "Clients", "Memory", "Link"];
const RATES = {
  acquisitions: "granted",
  refusals: "rejected",
  releases: "released",
  expired: "expired",
  broken: "broken",
};

export function showCluster(main, { signal }) {
  const rows = el("tbody");
  const advice = el("ul", { class: "advice" });
  const totals = el("dl", { class: "tiles" });
  const refusals = el("ul", { class: "advice" });
  const charts = [
    chart("Locks per second", (sample) => labelRates(sample.rates), signal),
    chart("Commands per second, by node", (sample) => sample.commands, signal),
    chart("Replication lag, in log entries", lagsOfAllNodes, signal),
  ];

  main.replaceChildren(
    el("h1", { class: "visually-hidden" }, "Cluster"),
    advice,
    refusals,
    el(
      "section",
      { class: "card", "aria-label": "Nodes" },
      el(
        "table",
        { class: "nodes" },
        el("thead", {}, el("tr", {}, ...COLUMNS.map((name) => el("th", { scope: "col" }, name)))),
        rows,
      ),
    ),
    el("p", { class: "hint" }, "The counters and charts cover the keys of all users and databases."),
    totals,
    el("div", { class: "charts" }, ...charts.map(({ element }) => element)),
  );

  const show = (cluster, samples) => {
    renderList(rows, cluster.nodes, (node) => node.status.id, nodeRow);
    renderList(advice, cluster.advice, String, adviceItem);
    renderList(refusals, Object.entries(cluster.refusals), String, ([command, reason]) =>
      adviceItem(`${command}: ${reason}`),
    );
    const { stats } = cluster;
    const shown = [
      ["Locks and data keys", cluster.locks_held ?? stats.active_locks],
      ["Average hold time", `${formatCount(stats.average_hold_ms)} ms`],
      ...Object.entries(RATES).map(([name, label]) => [`Locks ${label}`, stats[name]]),
    ];
    renderList(totals, stats.acquisitions === undefined ? [] : shown, ([name]) => name, tile);
    for (const each of charts) each.show(samples);
  };
  subscribe(show, signal);
}

/** Include the leader, which has no lag, so that each node has the same color as in the chart of commands. */
function lagsOfAllNodes({ commands, lags }) {
  return { ...Object.fromEntries(Object.keys(commands).map((id) => [id, null])), ...lags };
}

function labelRates(rates) {
  return Object.fromEntries(Object.entries(rates).map(([name, rate]) => [RATES[name], rate]));
}

function adviceItem(text) {
  return [el("li", {}, text), () => {}];
}

function nodeRow() {
  const cells = COLUMNS.map((name, index) =>
    el(index ? "td" : "th", { "data-label": name, scope: index ? null : "row" }),
  );
  const row = el("tr", {}, ...cells);
  const update = ({ status, clients, memory }) => {
    row.className = status.role;
    const lag = status.lag === null ? "–" : formatCount(status.lag);
    const texts = [
      status.id,
      status.role,
      status.address,
      lag,
      String(status.priority ?? "–"),
      status.version,
      formatCount(clients),
      memory || "–",
      status.link || "–",
    ];
    for (const [index, cell] of cells.entries()) setText(cell, texts[index]);
  };
  return [row, update];
}
