"""The recipe for a span in docs/client.md works beside OpenTelemetry's Redis instrumentation."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.framework.fetching import fetch
from tests.framework.origins import Pip
from tests.framework.process import ServerProcess, environment

OPENTELEMETRY = Pip(("opentelemetry-sdk==1.46.2", "opentelemetry-instrumentation-redis==0.67b2"))


@pytest.mark.e2e
@pytest.mark.timeout(600)  # the first run downloads the libraries
def test_documented_span_records_grant_loss_and_timeout(server: ServerProcess) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/client.md").read_text(), re.DOTALL)
    (example,) = (each for each in blocks if "opentelemetry" in each)
    result = subprocess.run(
        [sys.executable, Path(__file__).parent / "app" / "tracing.py", str(server.port)],
        env=environment({"PYTHONPATH": str(fetch(OPENTELEMETRY).packages)}),
        input=example,
        capture_output=True,
        text=True,
        timeout=90,
    )
    assert result.returncode == 0, result.stderr
