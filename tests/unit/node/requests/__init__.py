"""Commands and queries in flight, and the order of their replies."""
