"""Disk storage: the Raft log, snapshots, and the data directory that contains both.

I/O layer.

    log               a node's durable Raft log
    log_write         the changes that one sync makes durable
    sync_thread       runs a sync while the event loop continues
    records           the format of the log's keys and values in RocksDB
    rocks             the RocksDB wrapper, with the options and operations that the log needs
    wal               reads RocksDB's write-ahead log to detect corruption
    vote_and_mark     the vote and mark files, which reveal a truncated log
    log_verification  reads and verifies the log at startup
    snapshot_files    writes and reads snapshot files
    snapshot_job      takes a snapshot in the background
    snapshot_download serves a snapshot file to `resplock backup`
    datadir           the data directory: its lock, identity and format
    small_files       the table of the directory's small files: names, codecs and reactions to corruption
    file_contents     the structs that those files store
    lease_promise     persists the duration of the node's leader lease promise
    space             reads the free space and the free inodes of a file system
    budget            divides the disk's space between the data, the log and the lock history
    ballast           the file that an operator deletes to start a node on a full disk
    files             crash-safe file operations
"""
