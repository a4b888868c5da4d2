# Continues the round of nightly cases, whose record is kept between nights, and measures coverage.
name: nightly
on:
  schedule: [{cron: "17 1 * * *"}]
  workflow_dispatch:
    inputs:
      seed: {description: "Seed to use instead of the current round's", type: number, required: false}
permissions: {contents: read}
jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container: {image: "python:3.14-bookworm", options: --privileged}
    env: {CI: "1", FOR: 3h, SEED: "${{ inputs.seed }}"}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3  # for servers that Debian lacks
        with: {micromamba-version: 2.9.0-0, init-shell: none}
      - uses: actions/cache/restore@v6
        with: {path: .pytest_cache/d/nightly, key: "nightly-${{ github.run_id }}", restore-keys: nightly-}
      - run: .ci/run nightly coverage
      - uses: actions/cache/save@v6
        if: always()
        with: {path: .pytest_cache/d/nightly, key: "nightly-${{ github.run_id }}"}
      - uses: actions/upload-artifact@v7
        if: always()
        with: {name: nightly, path: "results/nightly-*\nbuild/reports"}
