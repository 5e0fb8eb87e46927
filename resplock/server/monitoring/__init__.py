"""The HTTP server for metrics and health checks, enabled by --metrics-port.

I/O layer. This package is imported only if that option is set.

    http      serves one GET or HEAD request per connection
    monitor   the endpoints: /metrics, /livez and /readyz
    metrics   the node's Prometheus metrics
    lock_age  the background scan for the age of the oldest held lock
"""

from resplock.server.monitoring.monitor import MonitoringServer

__all__ = ["MonitoringServer"]
