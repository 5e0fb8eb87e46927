"""What differs between Linux and macOS, for the tests of the fast tier, which runs on both."""

import os
import socket
import sys

import pytest

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs the Linux kernel")

DATA_SYNC = "os.fdatasync" if hasattr(os, "fdatasync") else "os.fsync"
"""The function to patch in order to intercept `sync_data`."""
TCP_KEEPIDLE = getattr(socket, "TCP_KEEPIDLE", None) or socket.TCP_KEEPALIVE
