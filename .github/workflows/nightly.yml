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
        # tests/tooling/test_catalog.py checks that each gate is in one job, and that no job is too long.
        gates:
          - seeds client-seeds joining-seeds pipeline-seeds mutants exploration models
          - slow macos faults overload endurance upgrade history access
          - conformance old-clients deployments pythons
          - production compatibility redis-suites recipes
          - redisson
          - drills kubernetes
          - packages
    uses: ./.github/workflows/gates.yml
    with:
      command: make nightly ARGS='${{ matrix.gates }}'
      artifact: ${{ matrix.gates }}
