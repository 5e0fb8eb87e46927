"""Render a run as one HTML file, without scripts or external resources."""

from collections.abc import Iterator
from html import escape
from itertools import groupby, zip_longest
from math import ceil, log10
from pathlib import Path

from tests.campaigns.safety import redis_nodes, verdict
from tests.campaigns.safety.results import LATENCY_INTERVAL_S, FaultSpan, Round, Run, SystemResult

_STYLE = Path(__file__).with_suffix(".css")
_WIDTH, _HEIGHT = 560, 170
_LEFT, _RIGHT, _TOP, _BOTTOM = 48, 548, 30, 148
"""The edges of a chart's plot area."""
_LATENCY_TICKS = {0.1: "0.1 ms", 1: "1 ms", 10: "10 ms", 100: "100 ms", 1000: "1 s"}
_LATENCY_RANGE_MS = 0.1, 3000


def render(run: Run) -> str:
    """Return the report."""
    result = verdict.of(run)
    findings = "".join(
        f"<tr><th>{name}</th><td>{escape(text)}</td></tr>" for name, text in result.findings if name
    )
    gaps = "".join(f"<li>{escape(each)}</li>" for each in result.gaps) or "<li>Nothing.</li>"
    rounds = "".join(
        f"<h3>Round {(ours or theirs).number}</h3><div class=pair>"
        f"{_figure(run.resplock.name, ours)}{_figure(run.control.name, theirs)}</div>"
        for ours, theirs in zip_longest(run.resplock.rounds, run.control.rounds)
    )
    arguments = (
        f"--minutes {run.minutes:g} --seed {run.seed}{' --control-wait' * run.control_waits}"
    )
    settings = "\n".join([*redis_nodes.SERVER_SETTINGS, *redis_nodes.SENTINEL_SETTINGS])
    return f"""<!doctype html>
<html lang=en>
<meta charset=utf-8>
<meta name=viewport content="width=device-width, initial-scale=1">
<title>resplock safety report</title>
<style>{_STYLE.read_text()}</style>
<h1>resplock safety report</h1>
<p class=note>{escape(run.started)} ·
<code>make safety ARGS="{arguments}"</code></p>
<p class="headline {"passed" if result.status == verdict.PASSED else "failed"}">{result.headline}</p>
<table class=findings>{findings}</table>
<h2>Skipped or undecided</h2>
<ul>{gaps}</ul>
{_example(run.resplock)}{_example(run.control)}
<h2>Timeline</h2>
<p>In each round, both systems get the same kills, pauses and partitions. The control has only the exclusive
workload, no clock faults, and kills instead of power losses. Unless two faults overlap, the next one starts
when the system has recovered, so the time axes differ. A gap in the lines means that no command completed.
The latencies come from a test harness on a shared machine, and are not a benchmark.</p>
<p class=legend><span class=median>median latency</span> <span class=max>maximum latency</span>
<span class=kill>kill -9</span> <span class=pause>pause</span> <span class=isolate>network fault</span>
<span class=power>power loss</span> <span class=clock>clock jump</span>
<span class=twice>lock granted twice</span></p>
{rounds}
<h2>The control</h2>
<p>Redis runs as a primary and two replicas, with a Sentinel on each of the three hosts. A Lua script
implements the lock commands, and clients use only the primary, {"with" if run.control_waits else "without"}
<code>WAIT</code>. Redis replicates
asynchronously and documents that a failover can lose writes, so its violations are not bugs in Redis. They
show that this test can detect an unsafe lock. Its settings are:</p>
<pre>{settings}</pre>
</html>
"""


def _example(system: SystemResult) -> str:
    """Return the section about the first lock that a system granted twice, if there is one."""
    found = verdict.first_double_grant(system)
    if found is None:
        return ""
    round, example = found
    rows = "".join(
        f"<tr><td>{escape(each.owner)}</td><td>{each.sent_s:.3f} s</td>"
        f"<td>{each.replied_s:.3f} s</td><td>{each.token}</td></tr>"
        for each in (example.first, example.second)
    )
    faults = [each for each in round.faults if each.start_s <= example.second.replied_s]
    faults.sort(key=lambda each: each.start_s)
    cause = (
        f" The preceding fault was “{escape(faults[-1].name)}”, "
        f"from {faults[-1].start_s:.1f} s to {faults[-1].end_s:.1f} s."
        if faults
        else ""
    )
    return (
        f"<h2>A lock that {system.name} granted twice</h2>"
        f"<p>In round {round.number}, {escape(verdict.describe_double_grant(example))}{cause}</p>"
        "<table class=grants><tr><th>Owner</th><th>Acquire sent</th><th>Granted</th>"
        f"<th>Fencing token</th></tr>{rows}</table>"
    )


def _figure(name: str, round: Round | None) -> str:
    if round is None:
        return f"<figure><figcaption><b>{name}</b>: not run</figcaption></figure>"
    check = round.check
    outcome = verdict.outcome(round)
    style = "good" if outcome == "linearizable" else "bad"
    link = f' · <a href="{escape(round.history_file)}">history</a>' if round.history_file else ""
    faults = " · ".join(
        f"{number}: {escape(each.name)}" for number, each in _numbered_faults(round)
    )
    problems = "".join(
        f"<p class=bad>{escape(each)}</p>" for each in [*check.violations, round.error] if each
    )
    return (
        f"<figure><figcaption><b>{name}</b>: <b class={style}>{outcome}</b><br><span class=note>"
        f"{round.replies:,} completed, {round.rejected:,} rejected, {round.unknown:,} unknown{link}</span>"
        f"</figcaption>{_chart(name, round) if round.duration_s else ''}"
        f"<p class=note>{faults}</p>{problems}</figure>"
    )


def _numbered_faults(round: Round) -> Iterator[tuple[int, FaultSpan]]:
    return enumerate(sorted(round.faults, key=lambda each: each.start_s), 1)


def _chart(name: str, round: Round) -> str:
    """Return the faults, latencies and double grants of a round as an SVG image."""

    def x(seconds: float) -> float:
        return _LEFT + (_RIGHT - _LEFT) * min(seconds / round.duration_s, 1)

    shapes = [
        f'<rect class="{each.action}" x="{x(each.start_s):.1f}" y="{_TOP}" '
        f'width="{x(each.end_s) - x(each.start_s):.1f}" height="{_BOTTOM - _TOP}">'
        f"<title>{escape(each.name)} ({escape(each.nodes)})</title></rect>"
        f'<text x="{x((each.start_s + each.end_s) / 2):.1f}" y="{_TOP - 5 - 12 * each.overlaps}" '
        f'text-anchor="middle">{number}</text>'
        for number, each in _numbered_faults(round)
    ]
    shapes += [
        f'<path class="grid" d="M{_LEFT} {_y(ms):.1f}H{_RIGHT}"/>'
        f'<text x="{_LEFT - 5}" y="{_y(ms) + 4:.1f}" text-anchor="end">{label}</text>'
        for ms, label in _LATENCY_TICKS.items()
    ]
    shapes += [
        f'<text x="{x(second):.1f}" y="{_BOTTOM + 18}" text-anchor="middle">{second} s</text>'
        for second in range(0, ceil(round.duration_s), 5 * ceil(round.duration_s / 50))
    ]
    # Consecutive intervals have the same key, so a line ends where an interval has no replies.
    runs = groupby(enumerate(round.latencies), lambda it: it[1].at_s / LATENCY_INTERVAL_S - it[0])
    for _, run in runs:
        intervals = [each for _, each in run]
        for style in ("max", "median"):
            points = [
                f"{x(each.at_s + LATENCY_INTERVAL_S / 2):.1f},{_y(getattr(each, f'{style}_ms')):.1f}"
                for each in intervals
            ]
            # The first point is repeated, so that a single interval is drawn as a dot.
            shapes.append(f'<polyline class="{style}" points="{points[0]} {" ".join(points)}"/>')
    shapes += [
        f'<path class="twice" d="M{x(each.second.replied_s):.1f} {_TOP}V{_BOTTOM}l-4 6h8l-4 -6">'
        f"<title>{escape(verdict.describe_double_grant(each))}</title></path>"
        for each in round.check.double_grants
    ]
    label = f"Faults and latency of {name} in round {round.number}"
    return f'<svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" aria-label="{label}">{"".join(shapes)}</svg>'


def _y(latency_ms: float) -> float:
    low, high = _LATENCY_RANGE_MS
    fraction = log10(min(max(latency_ms, low), high) / low) / log10(high / low)
    return _BOTTOM - (_BOTTOM - _TOP) * fraction
