"""The Python client inside real application servers, task queues and greenlet libraries.

    app/                the application that every server runs
    servers.py          the deployments, and how to start one and submit jobs to it
    checks.py           the checks that every deployment must pass
    test_servers.py     runs the checks in each deployment, and with the 0.5.0 client as a control
    test_greenlets.py   patches with gevent and eventlet at each point of the client's life
    test_tracing.py     runs the documented span with OpenTelemetry's SDK and Redis instrumentation

`make deployments` runs these tests. They download the servers.
"""
