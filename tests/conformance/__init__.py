"""The conformance suite: the same scenarios for every lock client that resplock ships.

    scenarios.py            the scenarios, which docs/other-languages.md lists
    harness.py              runs one scenario against several clients concurrently
    clients.py              the clients, and how to build and start their drivers
    driver.py               the protocol between the suite and a driver process
    drivers/                one small program per client that implements that protocol
    proxy.py                a TCP proxy that drops selected commands or replies
    conformance_clients.py  every scenario against every client: `make conformance`
    test_python_clients.py  a short slice that needs only Python: `make test-all`

The examples' libraries come from npm, the Go module proxy and Maven Central. A client whose toolchain is
missing is reported as skipped.
"""
