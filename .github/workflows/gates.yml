# Runs gates on Debian, for the other workflows. None of them has run on GitHub yet.
name: Gates

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      artifact:
        description: The name under which to store the logs and any packages
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    container:
      image: buildpack-deps:bookworm-scm # the oldest supported Debian, so that the packages fit every later one
      # The tests create namespaces, mount file systems and leave orphans to reap.
      options: --privileged --init --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests run earlier releases
          persist-credentials: false
      - run: git config --system safe.directory '*' # the checkout belongs to the host's user
      - run: .ci/install
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install the server's Python, which Debian lacks
        run: micromamba create --yes --prefix "$PWD/.tools/python" --override-channels --channel conda-forge "python=$(cat .python-version)"
      - run: tools=$(scripts/fetch go java gcc node) && echo "PATH=$tools" >>"$GITHUB_ENV"
      - run: ${{ inputs.command }}
        timeout-minutes: 340 # GitHub cancels a job after 360, without its logs
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: ${{ inputs.artifact }}
          path: |
            build/gates
            build/safety
            dist
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: ${{ inputs.artifact }} (node logs)
          path: /tmp/resplock-*/**/*log
