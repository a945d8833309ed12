#!/usr/bin/env bash
# Checks the project's own rules in all files that git tracks. Prints each
# violation and exits with 1 if there is one.
set -euo pipefail
cd "$(dirname "$0")/.."

status=0
breach() { # MESSAGE COMMAND…, which prints the places
  local places
  places=$("${@:2}")
  [ -z "$places" ] || { printf '%s:\n%s\n' "$1" "$places"; status=1; }
}

# search prints what matches in tracked text files other than checksums.
search() { git grep -nIE "$@" -- . ':!go.sum' ':!*/go.sum' || [ $? = 1 ]; }

# The registries that this machine uses. They must not be named, since other machines use others.
registries() {
  go env GOPROXY | tr ',|' '\n' | sed -nE 's,^https?://([^/]+@)?([^/]+).*,\2,p'
  if command -v npm >/dev/null; then npm config get registry | sed -nE 's,^https?://([^/]+).*,\1,p'; fi
  grep -rhoE 'https?://[^/ ]+' /etc/apt/sources.list /etc/apt/sources.list.d 2>/dev/null | sed -E 's,^https?://,,' || true
}

registry_hosts() {
  local host
  registries | sort -u | while read -r host; do search -i -F -e "$host"; done
}

# A test dials only addresses that it has reserved (redistest.Unused, ports.Reserve). This finds a fixed
# port on loopback or on any IP address, and a made-up host in a client's options. Port 0 is nobody's.
# Examples show users' addresses, and a line that only parses one says "never dialled".
foreign_addresses() {
  {
    git grep -nE -e '(localhost|\[[0-9a-f:]+\]|\b[0-9]+(\.[0-9]+){3})(:|", ")[1-9]' \
      -e '(Addrs?|Endpoints):[[:space:]]+(\[\]string\{)?"[[:alpha:]][^"]*:[0-9]+"' \
      -- '*_test.go' 'test/internal/*.go' 'internal/*test/*.go' ':!*example_*test.go' || [ $? = 1 ]
  } | { grep -v 'never dialled' || [ $? = 1 ]; }
}

# Of the packages of make test, make rest runs only the tests that effort.Full has skipped. Any package of
# the root module may become one of those. The conformance suite obeys -short for its users, and make rest
# runs it whole under faults.
short_in_root() {
  local modules
  mapfile -t modules < <(git ls-files '*/go.mod' | sed 's,^,:!,; s,go.mod$,,')
  git grep -nF 'testing.Short()' -- '*.go' ':!internal/testing/effort' ':!conformance/internal/suite/run_schedule.go' "${modules[@]}" || [ $? = 1 ]
}

# Brackets keep the patterns from matching themselves.
breach 'unfinished work: finish it or file an issue' search '\b(TO[D]O|FIX[M]E|X[X]X)\b'
breach 'a path of one machine' search '(^|[^[:alnum:]_.~})/-])/(wor[k]|roo[t]|home/[a-z]|User[s]|tm[p]/[a-z])'
breach 'a host of a package registry' registry_hosts
breach 'an address that the test has not reserved' foreign_addresses
breach 'make full would miss what this leaves out: use effort.Full' short_in_root

exit $status
