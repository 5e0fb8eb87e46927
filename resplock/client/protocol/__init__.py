"""The client's protocol logic: which commands to send, and what their replies mean.

These modules do no I/O. A rule is a generator that yields effects, which `resplock.client.runtime` executes.

    acquisition.py    acquiring a lock despite lost replies, failovers and long waits
    abandoned.py      canceling an acquire that its caller has abandoned
    renewal.py        renewing, extending and releasing a hold; the renewal timer
    all_keys.py       renewing or releasing all keys of a hold in one round trip
    background.py     starting background work; the queue that retries cancellations and releases
    loss_listener.py  server notifications of lost holds
    contention.py     polling for waiters, for `on_contended`
    discovery.py      finding the other nodes of a cluster
    history.py        querying the lock history, for the CLI and the console

    hold.py           a hold's local deadline and its loss
    named_owners.py   holds that share a fencing token because the application reused their owner
    options.py        the keyword arguments of a lock
    commands.py       building commands and parsing replies
    retries.py        error classification and backoff
    logs.py           rate-limited warnings
    durations.py      durations as text
    effects.py        the I/O that a rule can request
"""
