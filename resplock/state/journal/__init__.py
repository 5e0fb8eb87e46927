"""The state machine's side of the lock history: what happened since the recorder last asked.

Pure. The journal is local to a node, and only observes: no result of `apply` depends on it, and it is not
part of snapshots or digests. It lives here, in compiled code, so that it can drop most records before it
allocates anything. `resplock.server.history` stores and queries what it keeps.

    journal.py    `Journal`: ended holds, and late attempts by their former holders
    waits.py      `WaitTracker`: queued and polling waits, and the holders that caused them
    owners.py     which owners may be secrets
    sampling.py   which records to keep, and the gaps that declare the others
    records.py    the records
"""
