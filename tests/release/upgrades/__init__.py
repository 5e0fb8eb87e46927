"""Rolling upgrades, rollbacks, and upgrades with a full stop."""
