# make run     a durable server on 127.0.0.1:7379, its data in ./data
# make console a web page for that server, on http://127.0.0.1:7400
# make compile machine code of the hot modules: two to three minutes, and servers do half as much again
# make test    the tests; fetches what they need
# make test-rare   tests that `make test` leaves out: those of the sources on machine code, and others that seldom fail
# make test-checkers  what judges the others: every planted bug of the simulator, and porcupine beside our own checker
# make test-update   updates nodes of 0.3.0 by the steps of docs/upgrading.md; first compiles that release, once
# make drills  nodes are killed while clients change data, and operators type the steps of the pages; needs root
# make check   formatting, lint, types, layers, and whether the reference page is up to date
# make format  puts the code into shape
# make fuzz    the property tests, with many more examples
# make sim     200 seeds of the simulator: whole clusters in virtual time, with faults
# make compat  Redis clients and lock libraries from their package indexes; writes docs/compatibility.md
# make recipes  the recipes of docs/recipes.md with the programs that they name, while hosts die; also part of `make compat`
# make redis-suites  Redis's own tests of hashes, lists, sets, sorted sets and users
# make packages       sdist, wheels and a Debian package, in dist/
# make test-packages  tries them, the last one in a bare Debian tree
# make bench   this server beside Redis with appendfsync always
# make bench-cluster    the same with three nodes, the leader under load
# make bench-far        three nodes whose links are slow, each in a network namespace; needs root
# make bench-failover   how long nobody gets a lock: leader killed, stopped, handing over
# make bench-stability  no election without a reason under full load
# make bench-waiting    clients in line, locks that end at once, subscribers: what they cost
# make bench-extras     what TLS, users and monitoring cost
# make bench-client     what a lock costs the program: resplock.Lock beside redis-py's own
# make bench-complexity each command's CPU time at its limit and at 10% of it, against the documented complexity
# make scale   memory, stalls, restart and idle connections at scale, and what a node costs
#
# ARGS="..." is passed on, as in: make test ARGS="tests/resp -k inline"
# Each makes .venv when it is missing and updates it when pyproject.toml has changed. `make test` without ARGS and the
# benchmarks first compile what has changed of the hot modules, if there is a C compiler; `make run` serves at once.

.PHONY: run console compile test test-rare test-checkers test-update drills check format fuzz sim compat recipes redis-suites packages test-packages bench bench-cluster bench-far bench-failover bench-stability bench-waiting bench-extras bench-client bench-complexity scale
.DEFAULT_GOAL := run

BIN := .venv/bin
RUN_READY := .venv/.ready-to-run
CONSOLE_READY := .venv/.ready-for-console
DEV_READY := .venv/.ready-to-develop
COMPILED := build/.compiled

$(RUN_READY): pyproject.toml
	@scripts/make-venv compile
	@touch $@

$(CONSOLE_READY): pyproject.toml
	@scripts/make-venv compile,console
	@touch $@ $(RUN_READY)

$(DEV_READY): pyproject.toml
	@scripts/make-venv dev
	@touch $@ $(RUN_READY) $(CONSOLE_READY)

$(COMPILED): scripts/compile_modules.py scripts/machine_code.h $(shell find resplock -name '*.py') | $(RUN_READY)
	@mkdir -p build && touch build/.begun
	@scripts/compile
	@touch -r build/.begun $@ # what has changed meanwhile is compiled the next time

compile: $(COMPILED)

run: $(RUN_READY)
	@$(MAKE) --question --no-print-directory $(COMPILED) 2>/dev/null || \
		echo "make: this server runs its sources. After \`make compile\` (two to three minutes) it does half as much again." >&2
	@exec $(BIN)/resplock serve --host 127.0.0.1 --port 7379 --data-dir data $(ARGS)

console: $(CONSOLE_READY)
	@exec $(BIN)/resplock console $(ARGS)

# Tests start hundreds of processes, so Python keeps what it has compiled, whatever the environment says.
test: $(DEV_READY) $(if $(ARGS),,$(COMPILED))
	@scripts/fetch-redis || echo "make: the tests that need these tools will fail and say so"
	@{ command -v strace && command -v ip; } >/dev/null || scripts/apt-install strace iproute2 || true
	PYTHONDONTWRITEBYTECODE= $(BIN)/python -m pytest -n auto --dist worksteal $(if $(ARGS),,-m "not rare") $(ARGS)

test-rare: $(DEV_READY) $(COMPILED)
	@scripts/fetch-redis
	$(BIN)/python -m pytest -n auto --dist worksteal -m rare $(ARGS)

test-checkers: $(DEV_READY) $(COMPILED)
	RESPLOCK_THOROUGH=1 $(BIN)/python -m pytest -n auto --dist worksteal tests/sim/test_mutants.py \
		tests/e2e/test_checkers.py $(ARGS)

test-update: $(DEV_READY) $(COMPILED)
	@scripts/fetch-redis
	$(BIN)/python -m tests.releases.machine_code 0.3.0
	$(BIN)/python -m pytest -n 0 tests/e2e/update_from_030.py $(ARGS)

drills: $(DEV_READY) $(COMPILED)
	@scripts/fetch-redis
	@{ command -v systemd && command -v ip; } >/dev/null || scripts/apt-install systemd iproute2
	$(BIN)/python -m pytest -n 0 -o python_files='drill_*.py test_*.py' tests/drills $(ARGS)

check: $(DEV_READY)
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/python -m mypy
	$(BIN)/lint-imports --no-logo
	$(BIN)/python -m resplock.resp.reference --check docs/reference.md

format: $(DEV_READY)
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

fuzz: $(DEV_READY)
	$(BIN)/python -m pytest -n auto -m hypothesis --hypothesis-profile thorough --timeout 3600 $(ARGS)

sim: $(DEV_READY) $(COMPILED)
	$(BIN)/python -m tests.sim --seeds 200 $(ARGS)

compat: $(DEV_READY) $(COMPILED)
	@scripts/fetch-redis
	$(BIN)/python -m tests.compat $(ARGS)
	$(if $(ARGS),,$(MAKE) recipes)

recipes: $(DEV_READY) $(COMPILED)
	$(BIN)/python -m pytest -n 0 -o python_files='recipe_*.py' tests/recipes $(ARGS)

redis-suites: $(DEV_READY)
	$(BIN)/python -m tests.compat.redis_suites $(ARGS)

packages: $(DEV_READY) $(COMPILED)
	@scripts/make-packages

test-packages: packages
	@scripts/fetch-redis
	@scripts/test-packages

bench: $(COMPILED)
	@scripts/fetch-redis
	@scripts/fetch-gcc
	$(BIN)/python -m bench.compare $(ARGS)

bench-cluster: $(COMPILED)
	@scripts/fetch-redis
	@scripts/fetch-gcc
	$(BIN)/python -m bench.compare --nodes 3 $(ARGS)

bench-far: $(COMPILED)
	@scripts/fetch-gcc
	$(BIN)/python -m bench.far $(ARGS)

bench-failover: $(COMPILED)
	$(BIN)/python -m bench.failover $(ARGS)

bench-stability: $(COMPILED)
	@scripts/fetch-gcc
	$(BIN)/python -m bench.stability $(ARGS)

bench-waiting: $(COMPILED)
	@scripts/fetch-gcc
	$(BIN)/python -m bench.waiting $(ARGS)

bench-extras: $(COMPILED)
	@scripts/fetch-redis
	$(BIN)/python -m bench.extras $(ARGS)

bench-client: $(COMPILED)
	$(BIN)/python -m bench.locks $(ARGS)

bench-complexity: $(DEV_READY)
	$(BIN)/python -m bench.complexity $(ARGS)

scale: $(COMPILED)
	$(BIN)/python -m bench.scale $(ARGS)
