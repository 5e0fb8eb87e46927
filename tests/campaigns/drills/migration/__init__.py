"""The setup of test_migration.py: the page's code (page.py), servers (site.py) and workers (fleet.py).

A worker is worker.py or Worker.java. It only locks, and replies with one line to each line that it reads:

    ROUTE NAME   acquire a lock: `granted TOKEN`, `busy` or `failed ERROR`
    renew        renew it, if the library leaves that to the application: `ok` or `failed ERROR`
    release      release it: `ok` or `failed ERROR`

ROUTE is `proxy`, `resplock` (only the address has changed), or a phase from 0 to 3.
"""
