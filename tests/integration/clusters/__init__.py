"""Clusters under faults and membership changes."""
