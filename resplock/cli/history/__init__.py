"""resplock history: show who held a lock, why the hold ended, and who waited for it.

command.py  the options, and the connection to the server
report.py   building a report from the server's replies
scope.py    notes on other databases and on permissions
output.py   formatting the report as text or JSON
table.py    fitting tables and text to the terminal
times.py    parsing and formatting times

--json prints one object with the fields below. Times are Unix milliseconds, and a field that does not apply
is null. If a name is not valid UTF-8, an additional field such as `key_hex` has its exact bytes.

    from, to      the time range
    holds         the fields of LOCK.HISTORY, and the CLIENT column as `client`
    patterns      with --lost, if `holds` is a selection: each key `pattern`, and its number of `lost` holds
    overlaps      each hold with a late attempt as `lost`, the first conflicting hold as `successor`, and the
                  one at the last attempt as `holder` (both null without evidence); `conflicts` counts the
                  recorded conflicting holds
    locks, waits  the ranking and the individual waits, with the fields of LOCK.WAITS
    open          current holds, with `expires_at`, `waiter_count` and `break_command` (null if the key may
                  hold data, unless it is KEY)
    complete      whether nothing is known to be missing, and --limit cut nothing off
    nodes, gaps   each node's status, and what may be missing, as in LOCK.HISTORY
    notes         the notes of the text output
    error         why the query failed

If more holds were lost than --limit allows, the latest 50,000 are grouped by key pattern, and each pattern
gets an equal share of the rows, so that expiring cache keys do not hide a rare loss. --overlaps includes
holds that ended up to a day before the time range.
"""

from resplock.cli.history.command import history

__all__ = ["history"]
