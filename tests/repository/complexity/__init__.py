"""`make bench-complexity`: each command's measured cost, compared with its documented complexity."""
