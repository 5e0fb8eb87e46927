"""Tests of the project's own tools: its checkers, gates, build scripts, benchmarks and docs."""
