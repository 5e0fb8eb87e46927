"""Tests of the macOS fallbacks, on a Python from which `simulation/` has removed what only Linux has."""
