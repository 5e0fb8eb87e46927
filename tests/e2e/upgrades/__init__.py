"""Rolling upgrades and rollbacks."""
