"""Draw an endurance run as SVG: a line for each measurement, over the number of cycles."""

from collections.abc import Iterator

from bench.endurance.timeline import PARTS, Timeline
from bench.output.chart import MARGIN, document, text

TITLE = "Throughput, latency, CPU time, memory and disk use during the endurance benchmark"
HEADINGS = {
    "cycles_per_s": "Cycles per second",
    "acquire_p99_ms": "Acquire latency, p99, ms",
    "cpu_us": "CPU time per cycle, µs",
    "memory_mb": "Resident memory, MB",
    "disk_mb": "Disk use, MB",
}
"""The heading of each plotted field of `Sample`."""
LEFT, PLOT_WIDTH, PLOT_HEIGHT, ROW_HEIGHT = 240, 560, 64, 88


def draw_row(heading: str, values: list[float], top: int) -> Iterator[str]:
    """Yield the elements of one plot, whose scale runs from zero to the highest value."""
    highest, bottom = max(values), top + PLOT_HEIGHT
    step = PLOT_WIDTH / len(values)
    points = " ".join(
        f"{LEFT + number * step:.1f},{bottom - PLOT_HEIGHT * value / highest:.1f}"
        for number, value in enumerate(values, 1)
    )
    yield text(MARGIN, top + PLOT_HEIGHT / 2, heading, "heading")
    yield text(LEFT - 44, top + 8, f"{highest:,.0f}", "note")
    yield text(LEFT - 44, bottom, "0", "note")
    yield f'<path d="M{LEFT} {top}V{bottom}h{PLOT_WIDTH}" fill="none" stroke="#818b98"/>'
    yield f'<polyline points="{points}" fill="none" stroke="#2f81f7" stroke-width="2"/>'


def render(timeline: Timeline) -> str:
    """Return the SVG document."""
    elements: list[str] = []
    for row, (field, heading) in enumerate(HEADINGS.items()):
        values = [getattr(sample, field) for sample in timeline.samples]
        elements += draw_row(heading, values, MARGIN + row * ROW_HEIGHT)
    baseline = MARGIN + len(HEADINGS) * ROW_HEIGHT - 6
    elements.append(text(MARGIN, baseline, "Millions of cycles", "note"))
    for part in range(PARTS + 1):
        millions = timeline.cycles * part / PARTS / 1e6
        elements.append(
            text(LEFT + PLOT_WIDTH * part / PARTS - 4, baseline, f"{millions:g}", "note")
        )
    return document(TITLE, LEFT + PLOT_WIDTH + 2 * MARGIN, baseline + MARGIN, elements)
