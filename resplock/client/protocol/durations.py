"""Format durations for messages and tables."""


def format_duration(duration_ms: int) -> str:
    """Return a duration in at most two units, such as `250 ms`, `2.5 s` or `3 min 20 s`."""
    if duration_ms < 1000:
        return f"{duration_ms} ms"
    if duration_ms < 60_000:
        return f"{duration_ms // 100 / 10:g} s"
    minutes, seconds = divmod(duration_ms // 1000, 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    terms = [(days, "d"), (hours, "h"), (minutes, "min"), (seconds, "s")]
    first = 0 if days else 1 if hours else 2
    return " ".join(f"{count} {unit}" for count, unit in terms[first : first + 2] if count)
