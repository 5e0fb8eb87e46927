"""Draw the README's bar chart as SVG: a row for each system, and a panel for each measurement.

The chart follows the reader's color scheme. It has its own background, so it stays legible on a page
whose theme differs from that scheme.
"""

import statistics
from collections.abc import Iterator
from html import escape
from typing import NamedTuple

from bench.output.dataset import FAULTS, Dataset

TITLE = "Lock throughput, latency and failover time of resplock and other systems"
PREFERRED_POINTS = ("64", "256")
"""The load points to show, if they were measured. Latency is shown for the first one."""
MARGIN, LABEL_WIDTH, PANEL_WIDTH, BAR_WIDTH_MAX = 16, 220, 140, 78
HEADER_HEIGHT, ROW_HEIGHT, BAR_HEIGHT, FOOTER_HEIGHT = 76, 26, 16, 36
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.heading { font-weight: 600 }
.note { font-size: 12px; fill: #59636e }
.background { fill: #ffffff }
.ours { fill: #0969da }
.other { fill: #818b98 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .note { fill: #9198a1 }
  .background { fill: #0d1117 }
  .ours { fill: #4493f8 }
}
"""


class Panel(NamedTuple):
    """One measurement. Its bars share a linear scale that starts at zero."""

    heading: str
    condition: str
    direction: str
    values: dict[str, float]
    """The value of each system that the measurement applies to."""
    decimals: int = 0


def throughput_panel(heading: str, results: Dataset, point: str) -> Panel:
    rates = {
        system: results.median(system, point, lambda run: run.cycles_per_s)
        for system in results.versions
    }
    return Panel(heading, f"{point} connections", "higher", rates)


def panels(results: Dataset) -> Iterator[Panel]:
    """Yield the panels from left to right."""
    points = [point for point in PREFERRED_POINTS if point in results.points] or results.points[:1]
    for point in points:
        yield throughput_panel("Lock cycles/s", results, point)
    if points[0] in (scripted := results.script_results()).points:
        yield throughput_panel("SET + EVALSHA/s", scripted, points[0])
    latencies = {
        system: results.median(system, points[0], lambda run: run.acquire_p99_ms)
        for system in results.versions
    }
    yield Panel("p99 latency, ms", f"{points[0]} connections", "lower", latencies, decimals=1)
    for fault, condition in FAULTS.items() if results.failovers else ():
        outages = {
            system: statistics.median(failover.times_ms[fault])
            for system, failover in results.failovers.items()
        }
        yield Panel("Failover, ms", condition.lower(), "lower", outages)


def text(x: float, y: float, content: str, style: str = "") -> str:
    """Return a text element whose baseline starts at (x, y)."""
    attribute = f' class="{style}"' if style else ""
    return f'<text x="{x:g}" y="{y:g}"{attribute}>{escape(content)}</text>'


def draw_panel(panel: Panel, left: int, baselines: dict[str, int]) -> Iterator[str]:
    """Yield the elements of one panel. `baselines` has the vertical position of each system's row."""
    yield text(left, 26, panel.heading, "heading")
    yield text(left, 43, panel.condition, "note")
    yield text(left, 59, f"{panel.direction} is better", "note")
    for system, value in panel.values.items():
        width = max(1, round(BAR_WIDTH_MAX * value / max(panel.values.values())))
        style = "ours" if system.startswith("resplock") else "other"
        top = baselines[system] - BAR_HEIGHT + 3
        yield f'<rect x="{left}" y="{top}" width="{width}" height="{BAR_HEIGHT}" class="{style}"/>'
        yield text(left + width + 5, baselines[system], f"{value:,.{panel.decimals}f}")


def document(title: str, width: int, height: int, elements: list[str]) -> str:
    """Return an SVG document with the style sheet, a background and the elements."""
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" viewBox="0 0 {width} {height}">',
        f"<title>{title}</title>",
        f"<style>{STYLE}</style>",
        f'<rect width="{width}" height="{height}" rx="6" class="background"/>',
    ]
    return "\n".join([*lines, *elements, "</svg>", ""])


def render(results: Dataset) -> str:
    """Return the SVG document."""
    shown = list(panels(results))
    baselines = {
        system: HEADER_HEIGHT + row * ROW_HEIGHT + BAR_HEIGHT
        for row, system in enumerate(results.versions)
    }
    width = MARGIN + LABEL_WIDTH + len(shown) * PANEL_WIDTH
    height = HEADER_HEIGHT + len(baselines) * ROW_HEIGHT + FOOTER_HEIGHT
    elements = [text(MARGIN, y, system) for system, y in baselines.items()]
    for column, panel in enumerate(shown):
        elements += draw_panel(panel, MARGIN + LABEL_WIDTH + column * PANEL_WIDTH, baselines)
    footer = (
        "Medians on one shared machine. Every system syncs to disk before it replies, "
        "and uses its default election timeout."
    )
    return document(TITLE, width, height, [*elements, text(MARGIN, height - 12, footer, "note")])
