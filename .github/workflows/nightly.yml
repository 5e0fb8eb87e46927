name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        # tests/repository/tooling/test_catalog.py checks that each gate is in one job, and that no job is too long.
        gates:
          - compile sim sim-client sim-joining sim-pipelines checkers explore spec
          - slow safety overload holders bench-endurance upgrades history access
          - conformance deployments python-versions recipes
          - compat-production compat redis-suites lowest-versions arm64
          - drills kubernetes
    uses: ./.github/workflows/gates.yml
    with:
      command: make nightly ARGS='${{ matrix.gates }}'
      artifact: ${{ matrix.gates }}
