# make run: set up and run the main job. make test: set up and pass the tests, in five minutes.
# make test-all: all tests. make check: lint and types.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin

run: $(VENV)/installed
	$(BIN)/harness run --target memorydb --nemesis partition

# The cases of each test that fit in its budget (tests/support/costs.py), in as many processes as
# conftest.py says; tests of one group run in one of them. A process that dies ends the tests.
PYTEST := $(BIN)/python -m pytest --numprocesses=auto --dist=loadgroup --max-worker-restart=0
test: $(VENV)/installed-test
	$(PYTEST) -m 'not slow and not build and not soak'
	@echo "make test-all runs the others, too"

test-all: test
	$(PYTEST) -m '(slow or build) and not soak'

check: $(VENV)/installed-test node_modules/installed
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/clang-format --dry-run -Werror harness/native/*.?pp harness/native/preload/* tests/native/*.cpp
	node_modules/.bin/tsc --project harness/report/viewer
	node_modules/.bin/biome check --error-on-warnings

# Each question says in one sentence what is missing.
$(VENV)/installed: pyproject.toml CMakeLists.txt $(wildcard harness/native/*.?pp harness/native/preload/*)
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || { \
	  echo "$(PYTHON) is not Python 3.11 or newer: install one, or give make PYTHON=python3.12" >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	  echo "$(PYTHON) can not make virtual environments: apt install python3-venv" >&2; exit 1; }
	@$(PYTHON) -c 'import os, sysconfig; os.stat(sysconfig.get_path("include") + "/Python.h")' 2>/dev/null || { \
	  echo "the headers of $(PYTHON) are missing: apt install python3-dev" >&2; exit 1; }
	@command -v $${CXX:-c++} >/dev/null || { echo "a C++ compiler is missing: apt install g++" >&2; exit 1; }
	@echo "installing into $(VENV): about a minute, compiles a small C++ core"
	@$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --progress-bar off --editable .
	@touch $@

# The packages alone, as `pip install '.[test]'` would compile the core again.
$(VENV)/installed-test: $(VENV)/installed
	@echo "installing what tests need"
	@$(BIN)/python -c 'import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["optional-dependencies"]["test"], sep="\n")' >$(VENV)/test.txt
	$(BIN)/python -m pip install --progress-bar off --requirement $(VENV)/test.txt
	@touch $@

node_modules/installed: package.json
	@command -v npm >/dev/null || { echo "npm is missing: apt install npm" >&2; exit 1; }
	npm install --silent --no-audit --no-fund --no-package-lock
	@touch $@

.PHONY: run test test-all check
