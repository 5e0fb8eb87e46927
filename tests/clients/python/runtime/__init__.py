"""Connections, failover, threads and tasks."""
