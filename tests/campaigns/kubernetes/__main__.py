"""Build the images, start a Kubernetes cluster, and run the drill inside it. Other arguments go to pytest."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests import ROOT
from tests.campaigns.kubernetes.images import Builder, current_base

HERE = Path(__file__).parent
PYTEST = (
    *(sys.executable, "-m", "pytest", "-x", "-v", "-s", "--timeout=3600"),
    *("-n", "4", "--dist=loadfile"),  # the modules mostly wait, each in its own namespace
    *("--tier=all", "-o", f"testpaths={HERE.relative_to(ROOT)}"),
)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.campaigns.kubernetes", description=__doc__
    )
    parser.add_argument(
        "--pure-python", action="store_true", help="skip compiling the current image"
    )
    parser.add_argument(
        "--shell", action="store_true", help="open a shell in the cluster instead of the drill"
    )
    options, for_pytest = parser.parse_known_args()
    base = os.environ["DRILL_BASE_IMAGE"] = current_base()
    os.environ["DRILL_BUILD"] = "pure Python" if options.pure_python else "compiled"
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # clean up
    with tempfile.TemporaryDirectory(prefix="resplock-images-") as temporary:
        builder = Builder(Path(temporary))
        current = builder.current(compiled=not options.pure_python)
        archives = [builder.base(base), builder.previous(), current]
    # After an interrupt, the cluster's processes can still write here for a moment.
    with tempfile.TemporaryDirectory(prefix="resplock-k8s-", ignore_cleanup_errors=True) as state:
        Path(state, "images").mkdir()
        for archive in archives:
            Path(state, "images", archive.name).symlink_to(archive)
        print("starting Kubernetes", flush=True)
        command = ("bash",) if options.shell else (*PYTEST, *for_pytest)
        return subprocess.run([HERE / "cluster.sh", state, *command], cwd=ROOT).returncode


if __name__ == "__main__":
    sys.exit(main())
