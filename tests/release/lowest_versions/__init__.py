"""A smoke test with the lowest declared version of every dependency."""
