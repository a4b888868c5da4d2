name: wheels
on:
  push: {tags: ["v*"]}
  workflow_dispatch:
permissions: {contents: read}
jobs:
  wheels:
    strategy:
      matrix: {os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest]}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: pypa/cibuildwheel@v4.4.0
      - uses: actions/upload-artifact@v7
        with: {name: "wheels-${{ matrix.os }}", path: wheelhouse}
  sdist:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - run: pipx run build --sdist
        env: {PIP_CONSTRAINT: "${{ github.workspace }}/constraints.txt"}
      - uses: actions/upload-artifact@v7
        with: {name: sdist, path: dist}
