"""The Python client and `resplock run`, on real servers and on a fake runtime."""
