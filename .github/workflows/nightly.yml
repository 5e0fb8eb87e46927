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
          - sim sim-client sim-joining sim-pipelines checkers explore spec
          - slow macos safety overload holders bench-endurance upgrades history access
          - conformance deployments
          - compat-production compat redis-suites recipes python-versions
          - compat-redisson
          - lowest-versions arm64
          - drills kubernetes
          - installs
    uses: ./.github/workflows/gates.yml
    with:
      command: make nightly ARGS='${{ matrix.gates }}'
      artifact: ${{ matrix.gates }}
