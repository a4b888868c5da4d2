# What `.ci/run` does, on the Debian for which it is written.
name: tests
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
jobs:
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container: {image: "python:3.14-bookworm", options: --privileged}
    env: {CI: "1"}
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3  # for servers that Debian lacks
        with: {micromamba-version: 2.9.0-0, init-shell: none}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - run: .ci/run
      - uses: actions/upload-artifact@v7
        if: always()
        with: {name: reports, path: build/reports}
  # The README's two commands on the newest supported Python, in an image without servers.
  newest-python:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: {image: "python:3.15-bookworm"}
    env: {CI: "1"}
    steps:
      - uses: actions/checkout@v7
      - run: make run test
