"""End-to-end tests that drive real server processes as a user would, by area."""
