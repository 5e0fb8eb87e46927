"""Scripts, functions and transactions."""
