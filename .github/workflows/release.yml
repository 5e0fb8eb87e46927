# Builds and smoke-tests the packages of a tag, and stores them as artifacts. It publishes nothing.
# A Debian package fits only the release that built it, so each release has its own artifact.
name: Release artifacts

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { debian: bookworm, artifact: packages }
          - { debian: trixie, artifact: packages-debian-13 }
    uses: ./.github/workflows/gates.yml
    with:
      command: make release-check ARGS='compile-release smoke-packages'
      artifact: ${{ matrix.artifact }}
      debian: ${{ matrix.debian }}
