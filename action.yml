name: harness
description: Test the consistency of a Redis-compatible database under injected faults
inputs:
  run:
    description: >-
      Options for `harness run`, written as on a command line. With --application, add
      --application-must-pass to fail the step if your program fails.
    required: true
  package:
    description: The package to install with pip; defaults to this action's source
    default: ""
runs:
  using: composite
  steps:
    # A virtual environment leaves the job's packages unchanged, and works where pip refuses to
    # install into the system's Python. It can see the job's packages, which custom workloads import.
    # Only `harness` is added to PATH, so that later steps keep their own `python` and `pip`.
    - shell: bash
      env: {PACKAGE: "${{ inputs.package }}"}
      run: |
        venv="$RUNNER_TEMP/harness-venv"
        python3 -m venv --system-site-packages "$venv"
        "$venv/bin/python" -m pip install "${PACKAGE:-$GITHUB_ACTION_PATH}"
        mkdir -p "$venv/command"
        ln -sf "$venv/bin/harness" "$venv/command/harness"
        echo "$venv/command" >>"$GITHUB_PATH"
    # Python splits the options as a shell would, but does not execute anything in them.
    - shell: bash
      env: {OPTIONS: "${{ inputs.run }}"}
      run: |
        exec python3 -I -c '
        import os, shlex
        options = shlex.split(os.environ["OPTIONS"])
        os.execvp("harness", ["harness", "run", "--junit", "harness.xml", *options])
        '
