"""The journal of ended holds and waits."""
