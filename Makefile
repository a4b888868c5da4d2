# make run: set up and run the main job. make check: lint and types.
# make test: the fast unit tests and tests/test_end_to_end.py.
# make test-all: also simulated and real clusters, containers, SSH, browsers and packaging.
# make nightly: explore with fresh seeds. make lock: update the pinned versions.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
NATIVE := $(wildcard harness/native/*.?pp harness/native/*/*.?pp harness/native/preload/* \
  harness/native/lockstep/*)
# The versions to install: pinned (constraints.txt), or the lowest or newest in pyproject.toml.
VERSIONS := pinned

run: $(VENV)/installed
	$(BIN)/harness run --target memorydb --nemesis partition

# Tests of one group (conftest.py) run in one process. A process that dies ends the tests.
# Each target keeps its durations, and the folders of its failed tests, in a folder of REPORTS.
REPORTS := build/reports
PYTEST_OPTIONS = --dist=loadgroup --max-worker-restart=0 --junit-xml=$(REPORTS)/$@/junit.xml
PYTEST = $(BIN)/python -m pytest $(PYTEST_OPTIONS)
CPUS := $(shell getconf _NPROCESSORS_ONLN)
# Without bytecode files, each of the processes would compile all that it imports.
unexport PYTHONDONTWRITEBYTECODE
# Unit tests form no groups, and scheduling by group takes quadratic time.
test: $(VENV)/installed-test
	$(PYTEST) --dist=worksteal --numprocesses=$(CPUS) -m 'not (slow or system or real or build or soak)'

test-all:
	@$(MAKE) --keep-going --jobs=1 test test-simulated test-real

test-simulated: $(VENV)/installed-test
	$(PYTEST) --numprocesses=$(CPUS) -m '(build or (slow or system) and not real) and not soak'

# Tests of real systems mostly wait, so there are more processes than CPUs. They do not overlap the
# builds, whose use of the CPUs and the disk delays a server's replies past the clients' timeouts.
test-real: $(VENV)/installed-test
	$(PYTEST) --numprocesses=$$((2 * $(CPUS) + 1)) -m 'real and not (build or soak)'

# `make nightly SEED=N` repeats a night. A part that fails does not stop the others.
SEED := $(shell od -An -N3 -tu4 /dev/urandom | tr -d ' ')
HUNT_FOR := 5m
NIGHTLY_PARTS := nightly-soak nightly-properties nightly-bugs nightly-hunts nightly-coverage \
  nightly-versions
NIGHT := results/nightly-$(SEED)
nightly-%: REPORTS := $(NIGHT)/reports
EXPLORE = HARNESS_SEED=$(SEED) $(PYTEST) --hypothesis-seed=$(SEED)
nightly: $(VENV)/installed-test
	@echo "seed $(SEED): make nightly SEED=$(SEED) repeats this run; its results are in $(NIGHT)"
	@$(MAKE) --keep-going SEED=$(SEED) $(NIGHTLY_PARTS)

# A hunt minimizes each failure, and leaves its plan and a regression test in $(NIGHT).
nightly-hunts: nightly-hunt-memorydb nightly-hunt-redis-model
nightly-hunt-%: $(VENV)/installed
	$(BIN)/harness hunt --target $* --env simulated --seed $(SEED) --for $(HUNT_FOR) --results $(NIGHT)/$*

nightly-bugs: $(VENV)/installed
	$(BIN)/harness selftest --for $(HUNT_FOR) --seed $(SEED) --results $(NIGHT)/bugs

nightly-properties: $(VENV)/installed-test
	$(EXPLORE) --numprocesses=$(CPUS) --timeout=1800 -m 'seeded and not (real or build or soak)'

# With the sizes of `make test`: tracing the larger ones of the night would take too long.
nightly-coverage: export COVERAGE_FILE := $(abspath $(NIGHT))/coverage/data
nightly-coverage: $(VENV)/installed-test
	$(BIN)/python -m coverage run -m pytest $(PYTEST_OPTIONS) --numprocesses=$(CPUS) --timeout=1800 \
	  -m 'not (real or build or soak)'; tested=$$?; \
	$(BIN)/coverage combine --quiet && $(BIN)/coverage html --directory=$(NIGHT)/coverage/html && \
	for part in harness harness/checkers harness/judging targets targets/memorydb_py; do \
	  echo "covered lines and branches of $$part: $$($(BIN)/coverage report --format=total --include="$$part/*")%"; \
	done && exit $$tested

nightly-soak: $(VENV)/installed-test
	$(EXPLORE) --numprocesses=$$(($(CPUS) + 1)) -m 'soak or (real and seeded)'

nightly-versions: nightly-versions-lowest nightly-versions-newest
nightly-versions-%:
	rm -rf .venv-$*
	$(MAKE) test VENV=.venv-$* VERSIONS=$* REPORTS=$(REPORTS)/$*

check: $(VENV)/installed-test node_modules/installed
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-cache --no-logo
	$(BIN)/mypy
	$(BIN)/clang-format --dry-run -Werror $(NATIVE) tests/native/*.cpp
	node_modules/.bin/tsc --project harness/report/viewer
	node_modules/.bin/biome check --error-on-warnings

# Each check says in one sentence what is missing.
$(VENV)/installed: pyproject.toml constraints.txt CMakeLists.txt $(NATIVE)
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || { \
	  echo "$(PYTHON) is not Python 3.11 or newer: install one, or give make PYTHON=python3.12" >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	  echo "$(PYTHON) can not make virtual environments: apt install python3-venv" >&2; exit 1; }
	@$(PYTHON) -c 'import os, sysconfig; os.stat(sysconfig.get_path("include") + "/Python.h")' 2>/dev/null || { \
	  echo "the headers of $(PYTHON) are missing: apt install python3-dev" >&2; exit 1; }
	@command -v $${CXX:-c++} >/dev/null || { echo "a C++ compiler is missing: apt install g++" >&2; exit 1; }
	@$(PYTHON) tools/install.py project --venv $(VENV) --versions $(VERSIONS)
	@touch $@

$(VENV)/installed-test: $(VENV)/installed
	@$(BIN)/python tools/install.py test-tools --venv $(VENV) --versions $(VERSIONS)
	@touch $@

node_modules/installed: package.json package-lock.json
	@command -v npm >/dev/null || { echo "npm is missing: apt install npm" >&2; exit 1; }
	npm ci --loglevel=error --no-audit --no-fund
	@touch $@

# The pins cover every platform and Python version. The target does not depend on the installation,
# which fails while the pins contradict pyproject.toml.
lock:
	$(BIN)/python tools/install.py list >$(VENV)/requirements.in
	$(BIN)/uv pip compile $(VENV)/requirements.in --quiet --upgrade --universal --no-annotate \
	  --python-version 3.11 --custom-compile-command 'make lock' --output-file constraints.txt
	npm update --package-lock-only --no-audit --no-fund

.PHONY: run test test-all test-simulated test-real check lock nightly $(NIGHTLY_PARTS)
