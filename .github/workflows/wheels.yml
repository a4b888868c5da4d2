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
      - uses: actions/checkout@v4
      - uses: pypa/cibuildwheel@v3.2.1
      - uses: actions/upload-artifact@v4
        with: {name: "wheels-${{ matrix.os }}", path: wheelhouse}
  sdist:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: pipx run build --sdist
        env: {PIP_CONSTRAINT: "${{ github.workspace }}/constraints.txt"}
      - uses: actions/upload-artifact@v4
        with: {name: sdist, path: dist}
