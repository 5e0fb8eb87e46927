"""The logs, log format, data directories and backups of each release, checked against the current code.

    kept/<version>.msgpack.xz   a log that a release applied, with the result of every command
    record.py                   writes that file by running the release
    kept/scenarios.msgpack.xz   the logs of scenarios.py, one per old rule, with their effects in each release
    kept/walks.msgpack.xz       likewise for walks.py: paths of the exhaustive search, and memory limits
    recordings.py               writes and replays those two files, with log_builder.py and driver.py
    kept/log_format.txt         the types and fields of the log, with the release that introduced each
    log_format.py               writes that file from the source of every release
    kept/samples/               data directories and backups that each release's server wrote
    samples.py                  writes those archives by running the servers
    commands.py                 generates random commands from the types that a release declares

Record each release that can log something new, once, before work on the next feature level or format starts.
"""
