#!/usr/bin/env bash
# Runs one level of tests for the Makefile, after it has fetched that level's servers.
#
#   scripts/test.sh test|rest|compare|search|long-PART
#
# SKIPS=1 lists the reasons for skipped tests. PACKAGES is the number of packages that are tested at
# a time. VET goes to go test -vet; it is off, since make check vets all code.
set -euo pipefail
cd "$(dirname "$0")/.."

level=$1
left_out=$PWD/.cache/left-out

# One more than there are cores, since many packages wait for servers.
at_a_time=${PACKAGES:-$(($(getconf _NPROCESSORS_ONLN) + 1))}
[ -z "${DISTMUTEX_REDIS_SERVERS:-}" ] || at_a_time=1 # packages would wipe each other's data

# fetch gets the named servers, or all light ones. Once they are here, no test may skip for lack of one.
fetch() {
  [ -z "${DISTMUTEX_REDIS_SERVERS:-}" ] || return 0
  if [ -n "${DISTMUTEX_REDIS_BIN:-}" ] || scripts/servers.sh "$@"; then
    export DISTMUTEX_REQUIRE_SERVERS=1
  else
    echo "make $level: using the servers on PATH. A test whose server is missing counts as not checked."
  fi
}

fetch_redis() { fetch redis7 redis8 valkey9; }

fetch_all() {
  fetch
  scripts/servers-heavy.sh || [ -z "${DISTMUTEX_REQUIRE_SERVERS:-}" ]
}

# run takes flags and packages for go test. The slowest packages should come first, so that no core is
# idle at the end. Tests on real servers mostly sleep, so eight run in parallel, however few cores there are.
# The runner is built with -race too, so that the standard library is compiled only once.
run() {
  go run -race ./test/repo/testrun ${SKIPS:+-skips} -left-out="${record:-}" -- \
    -race -vet="${VET:-off}" -count=1 -p="$at_a_time" -parallel=8 "$@"
}

# run_long also rewrites the stores' reports, unless DISTMUTEX_REPORTS is set and empty.
run_long() { DISTMUTEX_LONG=1 DISTMUTEX_REPORTS=${DISTMUTEX_REPORTS-$PWD/doc/stores/reports} run -timeout=60m "$@"; }

# run_comparison names no package, so that go test shows the table of a test that passes.
run_comparison() { go test -C "$compare" -vet="${VET:-off}" -timeout=60m; }

# run_search takes flags for test/faults/interrupt. It names no package either, and goes without the race detector,
# under which it would take too long.
run_search() { go test -C "$interrupt" -vet="${VET:-off}" -timeout=60m "$@"; }

# without prints the packages of the patterns in $1 that are not among those of $2.
without() { go list $1 | grep -vxF "$(go list $2)"; }

redis='./backend/redis/...'
sim='./test/faults/sim'
interrupt='./test/faults/interrupt'
searches='^(TestSearch|TestPlantedFaultsAreFound)$'
model='./test/faults/model'
progress='./test/loads/progress/...'
compare='./test/loads/compare'
chaos='./test/faults/chaos/... ./test/stores/endtoend'
stores='./test/stores/command ./test/stores/kubernetes ./test/stores/etcd ./test/stores/s3 ./test/stores/sql'

case $level in
  test)
    export GOGC=${GOGC:-400} # saves the compiler and the tests nearly a tenth of their time

    # The race detector would watch each test binary for one more second at its exit. make long keeps that.
    export GORACE=${GORACE:-atexit_sleep_ms=0}

    # On a fresh machine, the longest chain of compiles runs while the servers arrive. run reports its errors.
    go build -race ./backend/redis 2>/dev/null &
    fetch_redis
    wait
    mkdir -p .cache
    rm -f "$left_out"
    record=$left_out run -short -timeout=25m ./backend/redis ./backend/quorum ./mutex ./conformance ./...
    echo 'Not checked: SQL servers, etcd, Kubernetes, S3, dmutex and released clients. make full checks them.'
    ;;
  rest)
    [ -f "$left_out" ] || { echo 'make rest: make test has to pass first; make full runs both' >&2; exit 1; }
    fetch_all
    root=$(cut -d' ' -f1 "$left_out")
    others=$(without work "./... $compare")
    run -timeout=30m -exec="'$PWD/scripts/left-out.sh' '$left_out'" $stores ./cmd/dmutex $root $others
    ;;
  compare)
    run_comparison
    ;;
  search)
    run_search -run='^TestSearch$' -faults=1
    ;;
  long-core)
    fetch_redis
    packages=$(without ./... "$redis")
    run_long ./conformance/internal/selftest $packages
    ;;
  long-redis)
    fetch_redis
    run_long $redis
    ;;
  long-sim)
    run_long $sim
    ;;
  long-interrupt)
    run_long $interrupt -skip="$searches"
    go test -count=1 -timeout=30m $interrupt -skip="$searches" -all # under the race detector, this would take too long
    ;;
  long-search)
    DISTMUTEX_LONG=1 run_search -run="$searches" -faults=2
    ;;
  long-model)
    fetch spin
    run_long $model
    ;;
  long-progress)
    fetch_all
    run_long $progress
    ;;
  long-compare)
    DISTMUTEX_LONG=1 run_comparison
    ;;
  long-chaos)
    fetch_redis
    run_long $chaos
    ;;
  long-stores)
    fetch_all
    run_long $stores
    ;;
  long-other)
    fetch_all
    packages=$(without work "./... $sim $interrupt $model $progress $compare $chaos $stores")
    run_long ./cmd/dmutex $packages
    scripts/installs.sh --tags
    ;;
  *)
    echo "test.sh: no such level: $level" >&2
    exit 2
    ;;
esac
