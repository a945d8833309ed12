#!/usr/bin/env bash
# Runs one level of tests for the Makefile, after it has fetched that level's servers.
#
#   scripts/test.sh test|rest|oldest|compare|search|long-PART
#
# SKIPS=1 names each skipped test and its reason. PACKAGES is the number of packages that are tested at
# a time. VET goes to go test -vet; it is off, since make check vets all code.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/go-env.sh

level=$1
left_out=$PWD/.cache/left-out

# One more than there are cores, since many packages wait for servers.
at_a_time=${PACKAGES:-$(($(getconf _NPROCESSORS_ONLN) + 1))}

# The race detector needs cgo, except on macOS. Go turns cgo off if it finds no C compiler.
race=-race
if ! go list -race runtime >/dev/null 2>&1; then
  echo "make $level: running WITHOUT the race detector, which needs a C compiler and a supported platform."
  race=-race=false
fi

# fetch gets the named servers, or all light ones. Once they are here, no test may skip for lack of one.
fetch() {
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

# run takes flags and packages for go test, which starts the packages in that order. Slow packages should come
# early, so that no core is idle at the end. Tests on real servers mostly sleep, so eight run in parallel,
# however few cores there are.
# The runner is built with -race too, so that the standard library is compiled only once.
run() {
  go run "$race" ./test/repo/testrun ${SKIPS:+-skips} -left-out="${record:-}" -- \
    "$race" -vet="${VET:-off}" -count=1 -p="$at_a_time" -parallel=8 "$@"
}

# run_long also rewrites the stores' reports, unless DISTMUTEX_REPORTS is set and empty.
run_long() { DISTMUTEX_LONG=1 DISTMUTEX_REPORTS=${DISTMUTEX_REPORTS-$PWD/doc/stores/reports} run -timeout=60m "$@"; }

# run_comparison names no package, so that go test shows the table of a test that passes.
run_comparison() { go test -C "$compare" -vet="${VET:-off}" -timeout=60m; }

# run_search takes flags for test/faults/interrupt. It names no package either, and goes without the race detector,
# under which it would take too long.
run_search() { go test -C "$interrupt" -vet="${VET:-off}" -timeout=240m "$@"; }

# run_alone runs the short tests of the module in $1 with the versions that its go.mod requires. Only the root module
# comes from this checkout. That takes a copy of go.mod, to which -mod=mod adds what today's root requires.
run_alone() (
  copy=$(mktemp -d)
  trap 'rm -rf "$copy"' EXIT
  export GOWORK=off
  cp "$1/go.mod" "$1/go.sum" "$copy"
  go mod edit -replace="github.com/distmutex/distmutex=$PWD" "$copy/go.mod"
  go test -C "$1" -modfile="$copy/go.mod" -mod=mod -short -vet="${VET:-off}" -count=1 -p="$at_a_time" -parallel=8 ./...
)

# without prints the packages of the patterns in $1 that are not among those of $2.
without() { go list $1 | grep -vxF "$(go list $2)"; }

# The packages of make test. A few quick ones show their results while the Redis client is compiled. Then the
# slowest starts, and the others are compiled while it waits for its servers.
framework='./retry ./backend/memory ./fencing ./backend/redis ./mutex ./backend/quorum'
framework+=' ./telemetry ./backend ./mutex/internal/...'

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
    # The race detector would watch each test binary for one more second at its exit. make long keeps that.
    export GORACE=${GORACE:-atexit_sleep_ms=0}

    # On a fresh machine, what the first packages need is compiled while the servers arrive. run reports its errors.
    echo 'make test: mutex, backend, memory, Redis and its quorum, fencing, retry and telemetry'
    go build "$race" ./conformance 2>/dev/null &
    fetch_redis
    wait
    mkdir -p .cache
    rm -f "$left_out"
    record=$left_out run -short -timeout=25m $framework
    echo 'make full adds all other packages: SQL, etcd, Kubernetes, S3, adapters, dmutex, the rigs and released clients.'
    ;;
  rest)
    [ -f "$left_out" ] || { echo 'make rest: make test has to pass first; make full runs both' >&2; exit 1; }
    fetch_all
    # No test can fall between the two levels: this one runs every package of the workspace that make test has
    # not run, and of the others each test that make test has left out. make compare runs the comparison.
    unfinished=$(cut -d' ' -f1 "$left_out")
    others=$(without work "$framework $compare")
    slow="$stores ./cmd/dmutex ./conformance/internal/selftest ./backend/cas"
    run -timeout=30m -exec="'$PWD/scripts/left-out.sh' '$left_out'" $slow $unfinished $others
    ;;
  oldest)
    # The workspace has the newest OpenTelemetry and clients, and each module alone the oldest that it supports.
    fetch_redis
    GOWORK=off go test -short -vet="${VET:-off}" -count=1 -p="$at_a_time" -parallel=8 $redis ./adapters/... ./internal/redisclient ./telemetry
    # With -short, this table leaves out sentinels, clusters and quorums.
    GOWORK=off go test -vet="${VET:-off}" -count=1 -parallel=8 -run='^TestRequestsFollowTheRulesOnEachClient$' ./backend/redis
    run_alone backend/kubernetes
    run_alone backend/s3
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
    at_a_time=1 # the loads in virtual time would take the cores that the real servers need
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
