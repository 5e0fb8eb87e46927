"""The lock history: who held each lock, how the hold ended, and who waited for it.

I/O layer. Every node applies the same log, so each keeps its own history, and nothing is added to the log,
snapshots or backups. `resplock.state.journal` observes the state machine. Once per second, the recorder hands
the journal's records to a thread that owns an SQLite file. A query asks all nodes, and merges their answers.

`resplock.state.journal` defines the terms for the records. Searches add these:

- A row's *position* is what pages are ordered by, highest first: a hold's fencing token, or a wait's start.
- A page's *floor* is the position down to which it has every matching row; 0 if there are no lower ones.
- A *zone* is a summary of the rows that started in one 10-minute period: their range of positions, and their
  last end. Zones translate a time range into positions.
- A *rollup* is the sum of the contention of one hour or day.

Invariants:

- The event loop never waits for the file. If it is slow, full or corrupt, records are lost.
- Every record that is missing from an answer is covered by a gap in that answer.

    lifecycle.py  `History`: starts and stops the history, or deletes it if it is disabled
    recorder.py   `Recorder`: the event loop's side
    worker.py     the thread, its bounded queue, and the handling of storage errors
    files.py      the file names, and the check for a usable SQLite
    rows.py       the stored records, queries and answers, which are also what nodes send each other
    store.py      the schema, writes and retention
    filters.py    a query's conditions as SQL
    search.py     pages of holds and waits, the gaps, and the losses to remember after a restart
    ranking.py    the most contended locks
    merge.py      one reply from the answers of all nodes
    break_terms.py  what LOCK.BREAK would do to a lock now
"""
