# Explores with a fresh seed. The log begins with the seed; pass it here to repeat a night.
name: nightly
on:
  schedule: [{cron: "17 1 * * *"}]
  workflow_dispatch:
    inputs:
      seed: {description: "Seed of the night to repeat", type: number, required: false}
jobs:
  nightly:
    runs-on: ubuntu-latest
    container: {image: "python:3.11-bookworm", options: --privileged}
    env: {CI: "1", SEED: "${{ inputs.seed }}"}
    steps:
      - uses: actions/checkout@v4
      - run: pip install uv && uv python install 3.13  # simulated runs must be identical there
      - run: .ci/run nightly
      - uses: actions/upload-artifact@v4
        if: always()
        with: {name: nightly, path: results/nightly-*}
