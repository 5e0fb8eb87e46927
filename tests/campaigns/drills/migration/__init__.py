"""The setup of test_migration.py: the page's code (page.py), the servers (source.py, target.py and site.py),
and the workers (programs.py and fleet.py).

A worker is a program in workers/. It only locks, and replies with one line to each line that it reads:

    ROUTE NAME   acquire a lock: `granted TOKEN`, `busy` or `failed ERROR`
    renew        renew it, if the library leaves that to the application: `ok`, or `failed ERROR` after a loss
    release      release it: `ok` or `failed ERROR`

ROUTE is a phase from 0 to 3. The Python and Java workers also have `proxy`, the address that a cutover
switches, and `resplock`, for a deployment that changes only the address. passwordless.mjs is
not a worker, and describes its own protocol.
"""
