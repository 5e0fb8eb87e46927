"""The pure-Python build on ARM64, under QEMU's user-mode emulation."""
