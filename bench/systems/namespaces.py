"""Linux network namespaces. `slow_links` and `tests.framework.network` connect them in different ways."""

import subprocess


def ip(*words: str, input: str | None = None) -> None:
    """Run ip(8). Raises CalledProcessError, with its `stderr`, if it fails."""
    subprocess.run(["ip", *words], input=input, check=True, capture_output=True, text=True)


def add(name: str) -> None:
    """Create a namespace with a working loopback interface."""
    ip("netns", "add", name)
    ip("-n", name, "link", "set", "lo", "up")


def delete(name: str) -> None:
    """Delete a namespace, if it exists."""
    subprocess.run(["ip", "netns", "delete", name], check=False, capture_output=True)


def inside(name: str) -> tuple[str, ...]:
    """Return the command prefix that runs a program in a namespace."""
    return ("ip", "netns", "exec", name)
