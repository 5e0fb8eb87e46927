"""A smoke test on the oldest supported Python, with the lowest declared version of every dependency."""
