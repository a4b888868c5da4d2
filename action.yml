name: harness
description: Test the consistency of a Redis-compatible database under injected faults
inputs:
  run:
    description: >-
      Options for `harness run`, written as on a command line. A test file whose faults or
      requirements are only in [matrix] or [variants] is passed to `harness matrix`.
    required: true
  package:
    description: The package to install with pip; defaults to a cached wheel of this action's source
    default: ""
runs:
  using: composite
  steps:
    # A virtual environment leaves the job's packages unchanged, and works where pip refuses to
    # install into the system's Python. It can see the job's packages, which custom workloads import.
    - shell: bash
      run: python3 -m venv --system-site-packages "$RUNNER_TEMP/harness-venv"
    # `hashFiles` sees only the caller's workspace, so Python hashes the sources of the wheel. The key
    # includes the system's release, because the wheel links against its C and C++ libraries.
    - id: wheel
      if: inputs.package == ''
      shell: bash
      run: |
        python3 -I - >>"$GITHUB_OUTPUT" <<'EOF'
        import hashlib, os, pathlib, platform, sysconfig
        root = pathlib.Path(os.environ["GITHUB_ACTION_PATH"])
        sources = [root / name for name in ("pyproject.toml", "CMakeLists.txt", "LICENSE")]
        for name in ("consistency_harness", "harness", "targets", "docs"):
            sources += sorted((root / name).rglob("*"))
        release = pathlib.Path("/etc/os-release")
        digest = hashlib.sha256(release.read_bytes() if release.exists() else b"")
        for path in sources:
            if path.is_file() and "__pycache__" not in path.parts:
                digest.update(bytes(path.relative_to(root)) + b"\0")
                digest.update(hashlib.sha256(path.read_bytes()).digest())
        python = f"{platform.python_version()}-{sysconfig.get_config_var('SOABI')}"
        key = f"harness-wheel-{sysconfig.get_platform()}-{python}-{digest.hexdigest()[:32]}"
        print(f"key={key}\nfolder={os.environ['RUNNER_TEMP']}/{key}")
        EOF
    - id: cache
      if: inputs.package == ''
      uses: actions/cache/restore@v6
      with: {key: "${{ steps.wheel.outputs.key }}", path: "${{ steps.wheel.outputs.folder }}"}
    - if: inputs.package == '' && steps.cache.outputs.cache-hit != 'true'
      shell: bash
      env: {WHEELS: "${{ steps.wheel.outputs.folder }}"}
      run: |
        "$RUNNER_TEMP/harness-venv/bin/python" -m pip wheel --no-deps --wheel-dir "$WHEELS" "$GITHUB_ACTION_PATH"
    # Save before the run: `actions/cache` saves only after a successful job, and a violation fails it.
    - if: inputs.package == '' && steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v6
      with: {key: "${{ steps.wheel.outputs.key }}", path: "${{ steps.wheel.outputs.folder }}"}
    # Only `harness` is added to PATH, so that later steps keep their own `python` and `pip`.
    - shell: bash
      env: {PACKAGE: "${{ inputs.package }}", WHEELS: "${{ steps.wheel.outputs.folder }}"}
      run: |
        venv="$RUNNER_TEMP/harness-venv"
        if [ -z "$PACKAGE" ]; then
          PACKAGE=$(echo "$WHEELS"/*.whl)
          # An earlier step may have installed other sources with the same version number.
          [ ! -e "$venv/bin/harness" ] || "$venv/bin/python" -m pip install --force-reinstall --no-deps "$PACKAGE"
        fi
        "$venv/bin/python" -m pip install "$PACKAGE"
        mkdir -p "$venv/command"
        ln -sf "$venv/bin/harness" "$venv/command/harness"
        echo "$venv/command" >>"$GITHUB_PATH"
    # Python splits the options as a shell would, but does not execute anything in them.
    # If the choice of the command fails, `harness run` reports the mistake in the options.
    - shell: bash
      env: {OPTIONS: "${{ inputs.run }}"}
      run: |
        exec python3 -I -c '
        import os, shlex, subprocess
        options = shlex.split(os.environ["OPTIONS"])
        python = os.environ["RUNNER_TEMP"] + "/harness-venv/bin/python"
        choose = "import sys, harness.cli.file_options as f; print(f.command_to_run(sys.argv[1:]))"
        chosen = subprocess.run([python, "-P", "-c", choose, *options], capture_output=True, text=True)
        command = "matrix" if chosen.stdout.split()[-1:] == ["matrix"] else "run"
        os.execvp("harness", ["harness", command, "--junit", "harness.xml", *options])
        '
