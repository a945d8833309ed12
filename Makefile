# make quick   the core packages, in virtual time, without servers and without the race detector
# make test    the short tests of all modules under the race detector, on servers that it fetches if it can
# make full    the tests of make check: those, and the suite and the situations on every store
# make check   what must pass before a change lands: make full, linters and promises (.ci/run)
# make long    every test, with chaos, storms, planted faults and every flavour; also make test LONG=1
# make bench   distmutex and its peers on real servers: the table and the plot of doc/performance.md
# make bench ETCD=1  the same with etcd's lock beside them: a large build (test/bench/etcd)
# make micro   the benchmarks of single packages
# make fuzz    each fuzz test for FUZZTIME
# make soak    simulated schedules on all cores for SOAKTIME, without the race detector
# make chaos   processes on real servers under faults, five or one, each flavour
# make servers only fetches the servers

SHELL    := /usr/bin/env bash -o pipefail
FUZZTIME ?= 20s
SOAKTIME ?= 10m
BENCH    ?= .
VET      ?= all

# Further flags for the benchmark, such as -scenario one,free or -rounds 3.
BENCHFLAGS ?=

# The modules of go.work.
MODULES = $(shell go list -m -f '{{.Dir}}')
each    = set -e; for dir in $(MODULES); do cd "$$dir"; $(1); done
ALL     = $(MODULES:%=%/...)

# The packages of the root module whose tests need no server.
CORE = ./mutex ./backend ./backend/memory ./backend/cas ./backend/quorum ./backend/sqldb ./fencing ./retry

# The slowest packages start first, so that no core is idle at the end.
HEAVY   = ./test/kubernetes ./test/s3 ./test/etcd
LONGEST = ./conformance ./test/stores ./test/sql ./test/endtoend ./backend/quorum ./cmd/dmutex ./test/chaos ./test/sim

# How many packages are tested at a time: one more than there are cores, since many wait for servers.
PACKAGES ?= $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) + 1)))

# $(call tests,FLAGS,HEAVY) tests all modules, and fetches the heavy servers too if it has their packages.
# Tests on real servers mostly sleep, so eight run in parallel, however few cores there are.
define tests
if [ -n "$$DISTMUTEX_REDIS_SERVERS" ]; then \
	one_by_one='-p 1'; \
elif [ -n "$$DISTMUTEX_REDIS_BIN" ] || scripts/servers.sh; then \
	export DISTMUTEX_REQUIRE_SERVERS=1; \
else \
	echo 'make $@: using the servers on PATH; a test whose server is missing is skipped'; \
	echo 'make $@: and says what it could not check (go test -v shows it)'; \
fi; \
$(if $(2),scripts/servers-heavy.sh || [ -z "$$DISTMUTEX_REQUIRE_SERVERS" ] || exit 1;) \
go run ./test/testrun -race -vet=$(VET) -count=1 -p=$(PACKAGES) -parallel=8 $(1) $$one_by_one ./backend/redis $(2) $(LONGEST) $(ALL)
endef

.PHONY: quick test full long check bench micro fuzz soak chaos servers

# The target alone sets the level.
unexport DISTMUTEX_LONG

quick:
	@go test -short $(CORE)

ifdef LONG
test: long
else
test:
	@$(call tests,-short -timeout=25m)
	@echo 'make test: not checked: Kubernetes, etcd and S3 on real servers, and released clients. make full checks them'
endif

full:
	@$(call tests,-timeout=30m,$(HEAVY))

# Under the race detector, all interruptions would take too long.
long:
	@export DISTMUTEX_LONG=1; $(call tests,-timeout=90m,$(HEAVY))
	go test -count=1 -timeout=30m ./test/interrupt -all
	scripts/installs.sh --tags

check:
	.ci/run

bench:
	@[ -n "$$DISTMUTEX_REDIS_BIN" ] || scripts/servers.sh >&2 || true # the servers on PATH may be enough
	@mkdir -p .cache
	@cd test/bench$(if $(ETCD),/etcd && export GOWORK=off) && go build -o "$(CURDIR)/.cache/bench-run" .
	@.cache/bench-run -out .cache/bench $(BENCHFLAGS)
	@cd test/bench/internal/contest && go test -count=1 -v -run='Quorum|Queue' . -waiters=10000 | sed -n 's/^ *virtual_test.go:[0-9]*: /virtual time: /p'

micro:
	@$(call each,go test -run='^$$' -bench='$(BENCH)' -benchmem ./...)

# go test fuzzes one test of one package at a time.
fuzz:
	@$(call each,for pkg in $$(go list ./...); do \
		for name in $$(go test -list='^Fuzz' $$pkg | grep '^Fuzz' || true); do \
			echo "$$pkg $$name"; go test -run='^$$' -fuzz="^$$name\$$" -fuzztime=$(FUZZTIME) $$pkg; \
		done; \
	done)

# Each day has its own range of seeds.
SOAKSEED ?= $(shell echo $$(($$(date +%s) / 86400 * 100000000)))

soak:
	@go test ./test/sim -run='^TestSoak$$' -v -count=1 -timeout=0 -soak=$(SOAKTIME) -first=$(SOAKSEED)

# Such as -seed 7 or -acquisitions 1000000. The default is 20,000 acquisitions for each lock and flavour.
CHAOSFLAGS ?=

chaos:
	@mkdir -p .cache && go build -o .cache/chaos-run ./test/chaos
	@.cache/chaos-run -nodes 5,1 -client ours,redlock,redsync -mode minority,beyond -out .cache/chaos $(CHAOSFLAGS)

servers:
	@scripts/servers.sh && scripts/servers-heavy.sh
