"""Blocked clients, and the connections that locks depend on."""
