"""One server process: starts, stops, crashes and resource limits."""
