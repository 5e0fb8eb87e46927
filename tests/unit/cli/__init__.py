"""Tests of the command-line interface that need no server process."""
