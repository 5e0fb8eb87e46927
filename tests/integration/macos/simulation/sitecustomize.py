"""Make Python on Linux resemble Python on macOS, in every process that has this directory in PYTHONPATH.

This covers only what Python code sees. The kernel, the extension modules and other programs remain Linux's.
"""

import ctypes
import errno
import fcntl
import os
import re
import resource
import select
import signal
import socket
import sys
import sysconfig
import threading
import time
import urllib.request  # noqa: F401 - on macOS, it would import a module that Linux lacks

LINUX_NAMES = {
    errno: r"EUCLEAN|EBAD(E|FD|R)|ECOMM|EKEY.*|EMEDIUMTYPE|ENO(KEY|MEDIUM|NET)|EREMOTEIO|ERESTART",
    os: r"fdatasync|posix_f.*|pipe2|splice|copy_file_range|getrandom|waitid|setns|unshare|.*xattr"
    r"|(eventfd|memfd|pidfd|timerfd).*|[gs]etres[gu]id|sched_[gs]et[a-z]+|O_(DIRECT|NOATIME|PATH|TMPFILE)",
    resource: r"prlimit|RUSAGE_THREAD|RLIMIT_(MSGQUEUE|NICE|RT.*|SIGPENDING)",
    select: r"epoll|EPOLL.*|POLL(MSG|RDHUP)",
    signal: r"sigtimedwait|sigwaitinfo|pidfd_send_signal|SIG(CLD|POLL|PWR|RT.*|STKFLT)",
    socket: r"AF_(NETLINK|PACKET)|MSG_(MORE|NOSIGNAL)|SO_(BINDTODEVICE|MARK|PASSCRED|PEERCRED)"
    r"|SOCK_(CLOEXEC|NONBLOCK|SEQPACKET)|TCP_(CORK|DEFER_ACCEPT|INFO|KEEPIDLE|QUICKACK|USER_TIMEOUT)",
    time: r"CLOCK_(BOOTTIME|TAI)|pthread_getcpuclockid",
}
"""What macOS lacks or cannot use, in at least one supported version of Python."""
LINUX_PATH = re.compile(r"/(proc|sys|dev/shm|dev/full)(/|$)")
LINUX_FUNCTIONS = {"prctl", "mallopt", "malloc_trim", "setns", "unshare"}
LOOPBACK_ALIAS = re.compile(r"127\.(?!0\.0\.1$)")
OPEN_MAX = 10_240
F_FULLFSYNC = 51


def reject_linux_features(event, arguments):
    match event, arguments:
        case (("open" | "os.listdir" | "os.scandir"), (path, *_)) if LINUX_PATH.match(str(path)):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        case (("socket.bind" | "socket.connect"), (_, (host, *_))) if LOOPBACK_ALIAS.match(
            str(host)
        ):
            raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
        case "ctypes.dlsym", (ctypes.CDLL(), name) if name in LINUX_FUNCTIONS:
            raise AttributeError(f"{name}: symbol not found")
        case "resource.setrlimit", (resource.RLIMIT_NOFILE, (soft, _)) if soft > OPEN_MAX:
            raise ValueError("current limit exceeds maximum limit")


def getrusage(who, real=resource.getrusage):
    """Report the peak resident memory in bytes, instead of KiB."""
    user_s, system_s, peak_kib, *others = real(who)
    return resource.struct_rusage((user_s, system_s, peak_kib * 1024, *others))


def sigpending(real=signal.sigpending):
    """Show the process's pending signals only to its main thread."""
    return real() if threading.current_thread() is threading.main_thread() else set()


def fcntl_with_full_sync(fd, command, *arguments, real=fcntl.fcntl):
    """Implement F_FULLFSYNC, and append the file's path to the file that FULL_SYNCS names, if any."""
    if command != F_FULLFSYNC:
        return real(fd, command, *arguments)
    os.fsync(fd)
    if trace := os.environ.get("FULL_SYNCS"):
        with open(trace, "a") as file:
            file.write(os.readlink(f"/proc/self/fd/{fd}") + "\n")
    return 0


def simulate_macos():
    sysconfig.get_config_vars()  # loads a module that is named after the platform
    sys.platform = "darwin"
    socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
    for module, pattern in LINUX_NAMES.items():
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)
    os.process_cpu_count = os.cpu_count  # on Linux, it calls sched_getaffinity
    for name in ("selectors", "shutil", "tempfile"):
        sys.modules.pop(name, None)  # it has already detected Linux's features
    fcntl.F_FULLFSYNC, fcntl.fcntl = F_FULLFSYNC, fcntl_with_full_sync
    resource.getrusage, signal.sigpending = getrusage, sigpending
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    sys.addaudithook(reject_linux_features)


if sys.platform == "linux":
    simulate_macos()
