"""`resplock history`: its options and its output."""
