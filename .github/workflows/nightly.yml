# Explores with a fresh seed. The log begins with the seed; pass it here to repeat a night.
name: nightly
on:
  schedule: [{cron: "17 1 * * *"}]
  workflow_dispatch:
    inputs:
      seed: {description: "Seed of the night to repeat", type: number, required: false}
permissions: {contents: read}
jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container: {image: "python:3.11-bookworm", options: --privileged}
    env: {CI: "1", SEED: "${{ inputs.seed }}"}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2  # for servers that Debian lacks
        with: {micromamba-version: 2.9.0-0, init-shell: none}
      - run: .ci/run nightly
      - uses: actions/upload-artifact@v4
        if: always()
        with: {name: nightly, path: results/nightly-*}
