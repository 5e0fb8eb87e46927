"""Pub/Sub, lock events and MONITOR."""
