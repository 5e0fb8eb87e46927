"""The path of a client's request through a node, from its submission to its result.

Pure. A write waits in the backlog until it is proposed or forwarded, and then in the pipeline until its entry
is applied. A read waits until a quorum has confirmed the leader.

    client_requests.py      the queues that hold requests until they are answered
    backlog.py              commands that are not yet proposed or forwarded
    pipeline.py             in-flight batches
    reads.py                linearizable reads (ReadIndex)
    forwarded_queries.py    the reads that await the leader's reply
    query_window.py         flow control for forwarded reads
    contended_fast_path.py  rejecting contended acquires without a log entry
    forwarded_outcomes.py   recovering the outcomes of forwarded batches from the local log
    reply_lag.py            how far a follower's state lags behind its replies
    idempotent_set.py       making SET NX idempotent
    senders.py              the client identities that are logged with a batch
    proposal_counters.py    command counters by outcome
"""
