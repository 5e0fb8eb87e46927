"""The driver for `resplock run`. Each job is a process, and a cancellation sends it SIGTERM."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading

WORK = r"""
import os, signal, sys
def report(event, fields=""):
    os.write(1, f'{{"event": "{event}", "id": {sys.argv[1]}{fields}}}\n'.encode())
signal.signal(signal.SIGTERM, lambda *_: report("stopping"))
token, slot = os.environ["RESPLOCK_FENCING_TOKEN"], os.environ.get("RESPLOCK_SLOT", "null")
report("started", f', "token": "{token}", "slot": {slot}')
sys.stdin.read()
"""
ERRORS = {
    0: None,
    123: "lost",
    124: "held",
    125: "unavailable",
    128 + signal.SIGTERM: "canceled",
    -signal.SIGTERM: "canceled",
}
DURATIONS = {"ttl_ms": "--ttl", "wait_ms": "--wait", "at_least_ms": "--at-least"}
TLS_FILES = {"ca_file": "--cacert", "cert_file": "--cert", "key_file": "--key"}


def report(**event: object) -> None:
    os.write(1, f"{json.dumps(event)}\n".encode())


def command(settings: dict, request: dict) -> list[str]:
    flags = [f"--lock={request['name']}", *(f"--url={url}" for url in settings["urls"])]
    flags += [f"{flag}={settings[name]}" for name, flag in TLS_FILES.items() if name in settings]
    flags += [
        f"{flag}={request[name] / 1000}" for name, flag in DURATIONS.items() if name in request
    ]
    if request.get("try"):
        flags.append("--wait=0")
    if "limit" in request:
        flags.append(f"--slots={request['limit']}")
    work = [sys.executable, "-S", "-c", WORK, str(request["id"])]
    module = ["resplock"]
    if "hosts" in settings:
        module = [
            "tests.clients.conformance.drivers.python.resolver",
            json.dumps(settings["hosts"]),
        ]
    return [*sys.argv[1:-1], sys.executable, "-m", *module, "run", *flags, "--", *work]


def start(words: list[str]) -> subprocess.Popen:
    """Start a job with a terminal as its stderr, because only then does it log failovers."""
    reader, terminal = os.openpty()
    process = subprocess.Popen(words, stdin=subprocess.PIPE, stderr=terminal)
    os.close(terminal)
    threading.Thread(target=copy_to_stderr, args=(reader,)).start()
    return process


def copy_to_stderr(reader: int) -> None:
    with contextlib.suppress(OSError):  # EIO is a terminal's end of file
        while data := os.read(reader, 4096):
            os.write(2, data)
    os.close(reader)


def report_exit(id: int, process: subprocess.Popen) -> None:
    status = process.wait()
    report(event="done", id=id, error=ERRORS.get(status, "other"), message=f"exit status {status}")


def main(settings: dict) -> None:
    jobs: dict[int, subprocess.Popen] = {}
    report(event="ready")
    for request in map(json.loads, sys.stdin):
        id = request["id"]
        match request["op"]:
            case "lock":
                jobs[id] = start(command(settings, request))
                threading.Thread(target=report_exit, args=(id, jobs[id])).start()
            case "finish":
                with contextlib.suppress(BrokenPipeError):
                    jobs[id].stdin.close()
            case "cancel":
                jobs[id].terminate()


if __name__ == "__main__":
    main(json.loads(sys.argv[-1]))
