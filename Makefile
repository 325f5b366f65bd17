# sudo make demo   installs what running Shoal needs, then starts a cluster and shows it at work
# sudo make tutorial  installs what docs/tutorial.md needs, without the tests' tools
# sudo make install  makes Shoal a service of this machine, or upgrades it (docs/how-to/install.md)
# make deb        dist/shoal_….deb, a package for machines like this one
# sudo make dist   a version's files, from the last commit: wheel, source archive, packages for Debian 12 and 13; TAG=v… must match
# make docker-cli  Docker's client, unpacked into .venv/bin where there is none; no daemon
# make unit       the pure unit tests; needs neither root nor system packages
# make unit-pythons  the same on the oldest and the newest Python; or PYTHONS=3.13
# make unit-pythons-quick  of those, only the tests that depend most on the version of Python
# sudo make test   the quick tests, and first what they need; or any of CI's tests, as by pytest's -k: SHOAL_TESTS=secrets
# sudo make test-changed  those of CI's tests that the changes since the last upstream commit can affect; or SINCE=COMMIT
# make list-changed  what test-changed would run, and why
# sudo make test-rest  the other tests that CI runs (tests/tiers.toml)
# sudo make test-all   the sweep before a release; resumes where it stopped. Some parts: PARTS="seeds drbd-*"; also passed ones: AGAIN=1
# make sweep-status  which parts of the sweep have passed, failed or not run
# sudo make test-criu  live migration and checkpoints, with this machine's CRIU or that of Debian's testing
# sudo make test-apps  PostgreSQL, Redis and SQLite under faults, held against what they acknowledged
# sudo make test-long  the other tests that are marked `long`
# make test-roots  the README's first commands in a minimal Debian 12 and 13
# make test-machines   clusters of Debian 13 and 12 machines with kernels of their own; of one release: DEBIAN=13
# make check       ruff, mypy, import rules, audit of code and dependencies
# make docs        the manual as a site with search, in build/site
# sudo make screenshots  the manual's screenshots, from a playground; needs chromium-driver
# make fuzz        parsers of strangers' bytes, led by coverage, and the API: make fuzz MINUTES=60
# make chaos       a real cluster under traffic and faults, its history checked: make chaos MINUTES=60 SEED=…
# make chaos-engine  one node in use while clients hang up, shoald is killed, the disk is full: FAULTS=200 SEED=…
# make simulate SEEDS=1000 START=1   the whole cluster in virtual time, from seeds
# make bench       benchmarks against peers and raw limits (bench/RESULTS.md)
# make PYTHON=/path/to/python3 …   with an interpreter of your choice, when .venv is made

BIN := .venv/bin
# Before a command that root runs: however it ends, what it made in the clone becomes its owner's.
OWNED := trap ./setup/hand-over EXIT; trap 'exit 130' INT TERM;
RUNNING := required playground
# For replicated volumes, backups and the HTTP ingress. An installation goes on without one that the distribution lacks.
RECOMMENDED := rsync btrfs haproxy restic
# These packages of shoal also run on macOS and Windows.
CLIENT := cli client commands compose deploy stack tools.migrate tools.provision tools.upgrade
UNIT = -m pytest -q -n $(JOBS) --dist worksteal -m "not host and not playground and not realtime" $(UNIT_TESTS)
UNIT_TESTS = tests/unit tests/stored
# These depend most on the version of Python: asyncio, TLS, processes, imports, archives and the command line.
VERSION_SENSITIVE := ca children client daemon files images manager tunnels \
  cli/test_client.py cli/test_commands.py cli/test_start.py
# The oldest and the newest Python, but for that of .venv, on which `make unit` and `make test` run.
PYTHONS ?= $(filter-out $(shell $(BIN)/python -c 'import sys; print("%d.%d" % sys.version_info[:2])'),3.11 3.14)
# The variables of the command line.
GIVEN = $(foreach name,$(.VARIABLES),$(if $(filter command,$(origin $(name))),$(name)))

.PHONY: install deb dist docker-cli setup tools demo tutorial unit pythons unit-pythons unit-pythons-quick test test-rest test-changed list-changed test-all sweep-status test-criu test-apps test-long test-roots test-machines check lint types client-types audit docs screenshots fuzz chaos chaos-engine simulate bench clean

demo:
	@echo "Shoal's demo: a cluster of three hosts on this machine"
	@./setup/system $(RUNNING)
	@./setup/python
	@$(OWNED) $(BIN)/python -P -m shoal.tools.demo.main

tutorial:
	@./setup/system $(RUNNING) $(RECOMMENDED)
	@./setup/python

install:
	@./setup/system required
	@for each in $(RECOMMENDED); do ./setup/system $$each || echo "Going on without $$each, which is optional."; done
	@./setup/python
	@exec $(BIN)/shoal install --yes

deb:
	@./setup/python
	@$(BIN)/python -P setup/deb.py

dist:
	@$(OWNED) ./setup/dist $(if $(TAG),"$$TAG")

setup:
	@./setup/system $(RUNNING)
	@./setup/python dev

docker-cli:
	@./setup/unpack docker docker-cli docker.io

tools:
	@./setup/python dev

unit: JOBS ?= auto
unit: tools
	@$(BIN)/python $(UNIT)

pythons: tools
	@for version in $(PYTHONS); do ./setup/other-python $$version || exit; done

unit-pythons: JOBS ?= auto
unit-pythons: pythons
	@for version in $(PYTHONS); do .venv/tools/python$$version/bin/python $(UNIT) || exit; done

unit-pythons-quick: UNIT_TESTS = $(VERSION_SENSITIVE:%=tests/unit/%) tests/stored/test_state.py
unit-pythons-quick: unit-pythons

test: setup
	@$(OWNED) ./setup/tests && $(BIN)/python -m tests.run $(if $(SHOAL_TESTS),-k "$(SHOAL_TESTS)",--tier 1) $(SHARD:%=--shard=%)

test-rest: setup
	@$(OWNED) ./setup/tests && $(BIN)/python -m tests.run --tier 2 --beside "$(BESIDE)" $(SHARD:%=--shard=%)

# A misspelt SINCE would pass without a test.
test-changed list-changed: UNKNOWN = $(filter-out SINCE PYTHON,$(GIVEN))
test-changed list-changed: CHANGED = $(if $(UNKNOWN),$(error $@ takes SINCE=COMMIT, but not $(UNKNOWN)),-m tests.changed --since="$(SINCE)")
test-changed: setup
	@$(OWNED) ./setup/tests && $(BIN)/python $(CHANGED)

list-changed: tools
	@$(OWNED) $(BIN)/python $(CHANGED) --list

# A misspelt PARTS would start hours of tests.
test-all: UNKNOWN = $(strip $(filter-out PARTS AGAIN DEBIAN PYTHON PYTHONS JOBS SHOAL_MACHINES,$(GIVEN)) $(filter-out AGAIN= AGAIN=0 AGAIN=1,AGAIN=$(AGAIN)))
test-all: setup
	$(if $(UNKNOWN),$(error test-all takes PARTS="NAME ..." and AGAIN=1, but not $(UNKNOWN)))
	@$(OWNED) ./setup/tests && $(BIN)/python -m tests.sweep $(if $(filter-out 0,$(AGAIN)),--again) $(DEBIAN:%=--debian %) "$(PARTS)"

sweep-status: tools
	@$(BIN)/python -m tests.sweep --status

# The playground's nodes find CRIU in .venv/bin. It does not stay there, as other tests need it to be absent.
test-criu: setup
	@$(OWNED) ./setup/tests && criu=$$(./setup/criu) || exit; [ -n "$$criu" ] || exit 0; \
	  trap 'rm -f $(BIN)/criu; ./setup/hand-over' EXIT; ln -sf "$$criu" $(BIN)/criu; \
	  PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m pytest -v tests/playground/test_live_migration.py tests/playground/test_checkpoints.py

test-apps: setup
	@$(OWNED) ./setup/tests && PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m pytest -v -m playground tests/apps

test-long: setup
	@$(OWNED) ./setup/tests && PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m pytest -v -m long tests/playground tests/host tests/unit/backup

test-roots: tools
	@$(OWNED) $(BIN)/python -m tests.roots

test-machines: DEBIAN ?= 13 12
test-machines: tools
	@$(OWNED) ./setup/tests || exit; failed=0; for each in $(DEBIAN); do \
	  SHOAL_MACHINES_DEBIAN=$$each $(BIN)/python -m pytest -v -m machines tests/machines || failed=1; done; exit $$failed

check: lint audit types client-types

lint: tools
	@failed=0; for each in "ruff format --check ." "ruff check ." lint-imports; do $(BIN)/$$each || failed=1; done; exit $$failed

types: tools
	@$(BIN)/mypy

# Windows lacks whatever macOS lacks, so macOS needs a look only at the files that tell the systems apart.
client-types: tools
	@$(BIN)/mypy --platform win32 --cache-dir .mypy_cache/win32 $(CLIENT:%=-p shoal.%)
	@$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin --config-file= --follow-imports=skip --ignore-missing-imports \
	  --check-untyped-defs $$(grep -rl --include='*.py' sys.platform cluster shoal)

audit: tools
	@$(BIN)/python -m tests.audit

docs:
	@./setup/python docs
	@rm -rf build/site build/doctrees
	@$(BIN)/sphinx-build --quiet --fail-on-warning --conf-dir docs --doctree-dir build/doctrees . build/site
	@echo "The site is at build/site/index.html"

screenshots: setup
	@$(OWNED) ./setup/tests && PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m docs.images.screenshots

fuzz: MINUTES ?= 20
fuzz: tools
	@$(BIN)/python -m pip install -q --disable-pip-version-check atheris 2>/dev/null || true
	@$(BIN)/python -m tests.fuzz.run --minutes $(MINUTES)
	@SHOAL_FUZZ_EXAMPLES=$$(($(MINUTES) * 200)) $(BIN)/python -m pytest -q --timeout=0 tests/unit/api/test_fuzz.py tests/compatibility/test_fuzz.py

simulate: SEEDS ?= 1000
simulate: START ?= 1
simulate: JOBS ?= 2
simulate: tools
	@$(BIN)/python -m tests.simulator --seeds $(SEEDS) --start $(START) --jobs $(JOBS)

chaos: MINUTES ?= 60
chaos: setup
	@$(OWNED) ./setup/tests && nice $(BIN)/python -m tests.chaos.run --minutes $(MINUTES) --seed "$(SEED)"

chaos-engine: FAULTS ?= 200
chaos-engine: setup
	@$(OWNED) ./setup/tests && nice $(BIN)/python -m tests.chaos.engine.run --faults $(FAULTS) --seed "$(SEED)"

bench: setup
	@$(OWNED) $(BIN)/python -m bench.run

clean:
	rm -rf .venv build *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache .fuzz
