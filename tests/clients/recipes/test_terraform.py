"""Terraform in CI, with its state in S3 and a provider that creates things slowly."""

import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.clients.recipes import s3
from tests.clients.recipes.hosts import Site, fetched
from tests.clients.recipes.recipes import block, quick
from tests.clients.recipes.referee import BEGUN, ENDED
from tests.framework.fetching import build
from tests.framework.origins import Go

APPLY, UNLOCK = quick(block("terraform apply -auto")), quick(block("force-unlock"))
SOURCE = Path(__file__).with_name("provider.go")
ADDRESS = "resplock.test/recipes/cloud"
THINGS = 3
ALL = [BEGUN, ENDED] * THINGS
CONFIGURATION = f"""
terraform {{
  required_providers {{
    cloud = {{ source = "{ADDRESS}" }}
  }}
  backend "s3" {{
    bucket                      = "{s3.BUCKET}"
    key                         = "prod"
    use_lockfile                = true
    use_path_style              = true
    skip_credentials_validation = true
    skip_requesting_account_id  = true
  }}
}}
resource "cloud_thing" "each" {{
  count = {THINGS}
}}
"""
FOR_EVER = "600"

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]  # compiles the provider the first time


def provider() -> Path:
    """Compile the provider. Return the directory in which Terraform looks for it."""
    place = fetched(Go(("github.com/hashicorp/terraform-plugin-framework@v1.19.0",))).source
    asked = ["go", "env", "GOOS", "GOARCH"]
    platform = "_".join(subprocess.check_output(asked, text=True).split())
    program = place / "plugins" / ADDRESS / "1.0.0" / platform / "terraform-provider-cloud"
    build(program, [SOURCE], ["go", "build", "-mod=mod", "-o", str(program)], place)
    return place / "plugins"


@pytest.fixture
def ci(site: Site, port: int) -> Site:
    """Hosts that can apply the configuration. Nothing of it exists yet."""
    site.need("terraform", "terraform=1.15.5")
    plugins = provider()
    s3.serve(site, port)
    site.variables |= {
        "CHECKPOINT_DISABLE": "1",  # disables the update check
        "TF_CLI_CONFIG_FILE": "/dev/null",
        "TF_CLI_ARGS_apply": "-parallelism=1",
        "SECONDS_OF_WORK": "0.3",
    }
    site.write("main.tf", CONFIGURATION)
    prepared = site.host(f"terraform init -plugin-dir={plugins}")
    assert prepared.ends() == 0, prepared.printed()
    return site


def test_canceled_job_saves_state_and_creates_nothing_twice(ci: Site) -> None:
    """GitHub Actions signals only the step's shell."""
    ci.write("step.sh", APPLY)
    cancelled = ci.host("exec bash -e step.sh", SECONDS_OF_WORK="2")
    ci.worker()
    next_run = ci.host(APPLY)
    cancelled.tell(signal.SIGINT)
    assert cancelled.ends() == 1
    assert next_run.ends() == 0, next_run.printed()
    assert ci.noted == ALL


def test_signal_all_kills_plugins_and_loses_state(ci: Site) -> None:
    """The resource in progress is missing from the state, so the next run creates it again."""
    cancelled = ci.host(APPLY.replace(" run ", " run --signal-all "), SECONDS_OF_WORK=FOR_EVER)
    ci.worker()
    cancelled.tell(signal.SIGTERM)
    assert cancelled.ends() == 1
    assert ci.host(APPLY).ends() == 0
    assert ci.noted == [BEGUN, *ALL]


def test_force_unlock_clears_state_lock_of_killed_job(ci: Site) -> None:
    killed = ci.host(APPLY, SECONDS_OF_WORK=FOR_EVER)
    ci.worker()
    killed.die()
    refused = ci.host(APPLY.replace("=60s", "=1s"))
    assert refused.ends() == 1
    found = re.search(r" ID: +(\S+)", refused.printed())
    assert found is not None, refused.printed()
    assert ci.host(UNLOCK.replace(" ID", f" {found[1]}")).ends() == 0
    assert ci.host(APPLY).ends() == 0
    assert ci.noted == [BEGUN, *ALL]
