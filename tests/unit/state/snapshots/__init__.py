"""Snapshots, digests and durable formats."""
