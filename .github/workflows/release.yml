# Runs the release check on a tag, and stores the packages in the artifact `packages`. It publishes nothing.
name: Release check

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

jobs:
  release:
    strategy:
      fail-fast: false
      matrix:
        # tests/repository/tooling/test_catalog.py compares these with the catalog.
        part: [server, clients, long-tests, campaigns, packages, instructions]
    uses: ./.github/workflows/gates.yml
    with:
      command: make release-check ARGS=${{ matrix.part }}
      artifact: ${{ matrix.part }}
