"""Test Redis clients and lock libraries against resplock, with their own test suites and with our programs.

    make compat                                            run everything; write docs/compatibility.md
    python -m tests.clients.compat --list                  list the suites
    python -m tests.clients.compat --only ioredis          run one library, and print the results
    python -m tests.clients.compat --only ioredis --page   also store the results and update the page
    python -m tests.clients.compat.page                    regenerate the page from the stored results

Modules:

    catalogue.py       the suites: one for each library and way of using it
    lock_programs.py   the suites for lock libraries in other languages, and for replayed commands
    modes.py           cluster size, client type and protocol version
    suite.py           the types of suites and their outcomes
    servers.py         the servers under test: one node, three nodes, and Redis as the reference
    running.py         runs one suite against one server
    parsing.py         parses test reports
    results.py         stores the results in docs/compatibility.json, so that suites can run separately
    page.py            generates docs/compatibility.md from the results and page.txt
    cycles.py          runs a library's lock cycle, for `make bench-width` to record
    production/        lock libraries on the production setup under faults: `make compat-production`
    programs/          our test programs, and shims that point a suite at the server

programs/locking.py has the test cases for lock libraries, and programs/adapters.py describes how they drive
libraries in other languages. No third-party code is stored in this repository.
"""
