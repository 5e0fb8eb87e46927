# Builds and smoke-tests the packages of a tag, and stores them as artifacts. It publishes nothing.
name: Release artifacts

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

jobs:
  packages:
    uses: ./.github/workflows/gates.yml
    with:
      command: make release-check ARGS='compile-release smoke-packages'
      artifact: packages
