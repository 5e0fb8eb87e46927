"""The memory estimate and the memory limit."""
