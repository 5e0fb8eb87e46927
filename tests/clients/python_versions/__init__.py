"""Runs the tests of the Python client on other versions of Python."""
