# `make up` starts a network; `make check test` checks a change.
# Variables:
#   PYTHON=/path/to/python3.11    the interpreter
#   ARGS="--validators 4"         arguments for the command, such as `psephos up`
#   TESTS="tests/merkle -k log"   arguments for pytest
.PHONY: bench-targets bench-peers help up down status check test test-all coverage test-upgrade test-wheels test-clients test-pages test-evm test-netns test-power test-kubernetes test-long sim search mutants fuzz reference docs docs-serve sbom compose clean environment environment-dev
.DEFAULT_GOAL := help
# With this variable, which many images set, each process would compile our code anew at each start.
unexport PYTHONDONTWRITEBYTECODE
# The shell may be set up for another project. Its settings must not change what our code does, or which tests run.
unexport PYTHONHOME PYTHONPLATLIBDIR PYTHONINSPECT PYTHONOPTIMIZE PYTHONINTMAXSTRDIGITS PYTEST_ADDOPTS PYTEST_PLUGINS
ifneq ($(value PYTHONPATH),) # its modules must not shadow ours: see scripts/ours_first/sitecustomize.py
override PYTHONPATH := $(CURDIR)/scripts/ours_first:$(value PYTHONPATH)
export PYTHONPATH
endif
# Not .venv/bin/pytest: if pip has written that script, it fails in a path with a double quote or a dollar sign.
PYTEST := .venv/bin/python -P -m pytest

help:
	@echo "make up       run three validators, a bootnode and a gateway with data in ./data (Ctrl-C stops them)"
	@echo "make down     stop all of these processes that still run"
	@echo "make status   show the state and the address of each process"
	@echo "make check    formatting, ruff, mypy --strict, import-linter, bandit, architecture tests"
	@echo "make test     the quick tests of every package, and the README on a real network: a few minutes"
	@echo "make test-all the whole test suite, from fixed seeds"
	@echo "make coverage the tests of 'make test', then a table of the statements that ran, and an HTML report (quickest on Python 3.14)"
	@echo "make test-clients  ethers, viem, cast and @ethereumjs against a running network (needs Node.js 20)"
	@echo "make test-wheels   client and server as wheels in empty environments, and examples/ under faults"
	@echo "make test-pages    the web pages in a real browser (needs chromium)"
	@echo "make test-evm      all of Ethereum's public state tests, and random contracts compared with its specification: half a minute"
	@echo "make test-netns    partitions, and 'Going to production' (needs root, ip, iptables, chromium and that page's packages)"
	@echo "make test-power    cut the power of real processes and after commands (needs FUSE; SHORT=1 for a part)"
	@echo "make test-upgrade  upgrade a running network of release 2.5.3, go back, upgrade it again, and change its rules (needs git)"
	@echo "make test-kubernetes  the Helm chart on a real cluster, while pods and hosts die (needs kubectl and helm)"
	@echo "make test-long     kill a validator at each disk sync, and kill processes 200 times (up to 45 minutes)"
	@echo "make sim      simulate whole networks with faults, from new seeds (or ARGS='--seeds 1000 --from 0')"
	@echo "make search   try every order of messages, timeouts and restarts at one height (ARGS=--short: about a minute)"
	@echo "make mutants  disable each refusal of the checkers, and put bugs into the code: vectors and simulator must notice"
	@echo "make fuzz     fuzz framing, codecs, JSON-RPC and the native contracts, and run the property tests, from a new seed (ARGS='--seconds 600')"
	@echo "make bench-targets  run each benchmark of bench/targets.md five times (80 minutes, on a quiet machine)"
	@echo "make bench-peers    send the same transactions and reads to psephos and to anvil (needs Node.js 20)"
	@echo "make reference  write the generated pages of docs/reference"
	@echo "make docs     build the documentation site in build/docs/site; a broken link fails"
	@echo "make docs-serve     build it, and show it at http://127.0.0.1:8800"
	@echo "make sbom     list the dependencies with their hashes in dist/psephos.cdx.json (CycloneDX)"
	@echo "make compose  run the same network as 'make up' with docker compose"
	@echo "make clean    remove .venv and caches (never ./data)"

environment:
ifeq ($(OS),Windows_NT) # which may have no sh
	$(error Windows needs Docker: run 'docker compose up' (docs/reference/platforms.md))
endif
	@sh scripts/environment.sh runtime
environment-dev:
	@sh scripts/environment.sh dev

up: environment
	@.venv/bin/psephos up $(ARGS)

down: environment
	@.venv/bin/psephos down $(ARGS)

status: environment
	@.venv/bin/psephos status $(ARGS)

check: environment-dev
	.venv/bin/ruff format --check .
	.venv/bin/ruff check .
	.venv/bin/mypy
	.venv/bin/lint-imports
	.venv/bin/bandit --quiet --configfile pyproject.toml --recursive merkle chain serving light bootnode node gateway portal connectors cluster laboratory psephos client/psephos_client examples bench scripts --exclude laboratory/sim
	.venv/bin/bandit --quiet --configfile pyproject.toml --recursive laboratory/sim --skip B311  # its chance must repeat
	$(PYTEST) -q tests/repository/test_architecture.py

test: environment-dev
	PYTHONHASHSEED=0 $(PYTEST) -n 2 --dist worksteal --quick $(TESTS)

test-all: environment-dev
	PYTHONHASHSEED=0 $(PYTEST) -n 2 --dist worksteal $(TESTS)

# A failed test does not stop the report. The settings are in pyproject.toml.
coverage: export COVERAGE_FILE = $(CURDIR)/build/coverage/data
coverage: environment-dev
	rm -rf build/coverage
	-PYTHONHASHSEED=0 .venv/bin/coverage run -m pytest -n 2 --dist worksteal --quick $(TESTS)
	.venv/bin/coverage combine --quiet
	.venv/bin/coverage html --directory build/coverage/html
	@.venv/bin/python scripts/coverage_table.py

test-clients: environment-dev
	.venv/bin/python -m tests.clients.run $(if $(SHORT),--short)
	$(PYTEST) tests/clients/test_clients_*.py tests/connectors/test_connectors_anvil.py $(TESTS)

test-wheels: environment-dev
	$(PYTEST) -m wheels tests/client $(TESTS)

test-pages: environment-dev
	$(PYTEST) -m pages tests/pages $(TESTS)

test-evm: environment-dev
	$(PYTEST) -m states tests/chain/evm
	.venv/bin/python -m tests.specification.run $(ARGS)

test-netns: environment-dev
	$(PYTEST) -m netns tests/netns $(TESTS)

test-power: environment-dev
	.venv/bin/python -m tests.power.disk
	$(PYTEST) -m "power$(if $(SHORT), and not long)" tests/power $(TESTS)

test-upgrade: environment-dev
	$(PYTEST) -s -m upgrade tests/e2e/test_e2e_upgrade.py $(TESTS)

test-kubernetes: environment-dev
	.venv/bin/python -m tests.kubernetes.run $(ARGS)

test-long: environment-dev
	$(PYTEST) -n 2 --dist worksteal -m "long and not power" $(TESTS)

sim: environment
	.venv/bin/psephos sim --from $(strip $(shell od -An -N4 -tu4 /dev/urandom)) $(ARGS)

search: environment-dev
	.venv/bin/python -m tests.search.run $(ARGS)

mutants: environment-dev
	.venv/bin/python -m tests.vectors.mutants
	.venv/bin/python -m tests.laboratory.sim.mutants

fuzz: environment-dev
	.venv/bin/python -m tests.fuzz.run $(ARGS)

bench-targets: environment-dev
	.venv/bin/python -m bench.targets $(ARGS)

bench-peers: environment-dev
	.venv/bin/python -m bench.peers $(ARGS)

reference: environment-dev
	.venv/bin/python -m scripts.reference

# The site's tools have an environment of their own, so that `make up` and `make test` do not install them.
build/docs/venv/installed: requirements-docs.lock | environment
	.venv/bin/python -m venv --clear --without-pip $(@D)
	PYTHONPATH= $(@D)/bin/python scripts/install_lock.py $< --only-binary=:all: --quiet
	@touch $@

docs: build/docs/venv/installed
	build/docs/venv/bin/python scripts/docs_source.py
	build/docs/venv/bin/zensical build --clean --strict

docs-serve: docs
	build/docs/venv/bin/python -m http.server --bind 127.0.0.1 --directory build/docs/site 8800

# The SBOM is a flat list, without a graph of dependencies. The library would warn about that.
sbom: environment-dev
	@mkdir -p dist
	PYTHONWARNINGS=ignore::UserWarning .venv/bin/cyclonedx-py requirements requirements.lock --pyproject pyproject.toml \
		--output-reproducible --output-file dist/psephos.cdx.json

compose:
	docker compose up

clean:
	rm -rf .venv build dist .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
