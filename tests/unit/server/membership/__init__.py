"""Forming, joining, leaving and restoring a cluster."""
