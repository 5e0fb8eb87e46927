"""End-to-end tests, by area. Their harnesses are in `tests.framework`."""
