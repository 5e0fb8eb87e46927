"""Functions on key names and values that the server, the client and the console share.

Pure.

    glob.py          Redis-style glob matching, in bounded time
    patterns.py      groups keys by pattern, for the lock history
    masking.py       hides values that may be secrets
    once_markers.py  tells the success markers of `resplock run --once` from locks
"""
