name: CI

on:
  pull_request:
  push:
    branches: [main]

jobs:
  ci:
    uses: ./.github/workflows/gates.yml
    with:
      command: .ci/run
      artifact: ci
