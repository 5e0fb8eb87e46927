"""Tests of test selection, CI and the release check."""
