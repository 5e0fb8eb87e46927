"""The conformance suite: the same scenarios for every lock client that resplock ships. See README.md.

scenarios/              the scenarios, which its README.md lists
faults/                 the fault matrix: drops, delays and duplicates each message of short scenarios
harness.py              runs one scenario against several clients concurrently
servers.py              starts the cluster that a scenario asks for
driver.py               the suite's side of the driver protocol
clients.py              finds and builds the clients
conftest.py             builds the selected clients once per test module
drivers/                one directory per client, with its side of the driver protocol
mutants.py              deliberately broken clients, each of which must fail a scenario
test_all_clients.py     every scenario against every client: `make conformance`
test_fault_matrix.py    the fault matrix for every client, and its controls: `make conformance`
test_faults.py          a short slice of the fault matrix: `make test-all`
test_python_clients.py  a short slice that needs only Python: `make test-all`
"""
