"""Diverged nodes, and entries that fail to apply."""
