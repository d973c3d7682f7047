# Prepares a runner and runs one test suite. The other workflows call this one.
name: Test suite

on:
  workflow_call:
    inputs:
      name:
        description: The name of the job, and of the artifact that it uploads after a failure
        type: string
        required: true
      script:
        description: The Bash commands to run
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    name: ${{ inputs.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests extract earlier versions from the history, and are skipped in a shallow clone.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The tests with network namespaces and power cuts are skipped without root.
      - name: Run as root
        env:
          SCRIPT: ${{ inputs.script }}
        run: |
          sudo apt-get update --quiet
          sudo apt-get install --quiet --yes strace
          sudo git config --system --add safe.directory '*'
          sudo --set-home env "PATH=$PATH" CI=true bash -ec "$SCRIPT"
      - name: Collect the logs and the files of failed runs
        if: failure()
        run: sudo tar --ignore-failed-read -czf failure.tgz .ci/results/*.{out,json} test/fuzz/found /tmp/tidemark-soak-*
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: ${{ inputs.name }}-${{ github.run_attempt }}
          path: failure.tgz
          retention-days: 14
