#!/usr/bin/env bash
# Fails unless users could install dmutex and build a program with each backend or pool that is a module,
# if this commit were published. Only what is committed counts.
#
#   scripts/installs.sh           as it is
#   scripts/installs.sh --tags    after a release, which also has to leave every module tidy
set -euo pipefail
cd "$(dirname "$0")/.."
ours=github.com/distmutex/distmutex

# These builds have a module cache of their own, so they compile every dependency anew. They need no fast code.
GOFLAGS="$(go env GOFLAGS) '-gcflags=all=-N -l -dwarf=false'"
export GOFLAGS

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git init -q "$work/clone"
git push -q --no-verify --tags "$work/clone" HEAD:refs/heads/published
git -C "$work/clone" checkout -q published
published() { "$work/clone/scripts/as-published.sh" "$@"; }

# check VERSION-QUERY VERSION-PATTERN
check() {
  local query=$1 pattern=$2 dir said user calls
  (cd "$work" && GOBIN=$work CGO_ENABLED=0 published go install "$ours/cmd/dmutex@$query")
  said=$("$work/dmutex" --version)
  [[ $said =~ $pattern ]] || { echo "installs: the installed dmutex says: $said" >&2; exit 1; }
  "$work/dmutex" run --backend "sqlite:$work/locks.db" installed -- true
  echo "installs: $said"

  for dir in $(git ls-files 'adapters/*/go.mod' 'backend/*/go.mod' | sed 's,/go.mod$,,'); do
    case $dir in
      adapters/redsync/*) user=adapters/redsync calls='store.NewPool, redsync.New' ;;
      *) user=mutex calls='store.New, mutex.NewSession' ;;
    esac
    rm -rf "$work/program"
    mkdir "$work/program"
    cat >"$work/program/main.go" <<GO
package main

import (
	store "$ours/$dir"
	"$ours/$user"
)

func main() { println($calls) }
GO
    (cd "$work/program" && CGO_ENABLED=0 published sh -ec "go mod init program; go get $ours/$dir@$query; go get .; go build" 2>"$work/log") ||
      { cat "$work/log" >&2; exit 1; }
    echo "installs: a program with $(grep -oE "$ours/$dir v\S+" "$work/program/go.mod")"
  done
}

if [ "${1:-}" != --tags ]; then
  check main ' v[01]\.' # latest would be the last tag, and not this commit
  exit
fi

git -C "$work/clone" config user.name installs
git -C "$work/clone" config user.email installs@example.invalid
version=v1.999.$(date +%s) # a new one each time, since the build cache remembers the files of a version
"$work/clone/scripts/pin.sh" "$version" 2>"$work/log" || { cat "$work/log" >&2; exit 1; }
go list -C "$work/clone" -m -f '{{.Dir}}' | while read -r dir; do (cd "$dir" && published go mod tidy -diff </dev/null); done
check latest " $version\$"
