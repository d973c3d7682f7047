# The long suites that .ci/run omits, and the vulnerability scan. They also run on a release tag (docs/internals/releasing.md).
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suites:
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: extended
            command: npm run test:all -- --project 'extended*'
          - name: mutants
            command: npm run sim:mutants
          - name: faults
            command: npm run test:faults
          - name: kafka
            command: for suite in main compare streams racks migrate; do node scripts/run.mjs "test/interop/kafka-clients/$suite.ts"; done
          - name: soak
            command: npm run soak -- --minutes 120
    uses: ./.github/workflows/suite.yml
    with:
      name: ${{ matrix.name }}
      script: |
        for installer in .ci/install-*; do "$installer"; done
        npm run build
        ${{ matrix.command }}

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Development dependencies are included, because the CLI and the console bundle some of them.
      - run: npm audit --package-lock-only --include=dev
