#!/usr/bin/env bash
# Makes our modules require each other at versions that exist, and commits that. Their users get
# what go.mod requires: go.work does not apply to them, and go install refuses a replace.
#
#   scripts/pin.sh            requires what is committed, by pseudo-versions. Run it on main when
#                             a module needs newer code of another, and don't rebase afterwards
#   scripts/pin.sh VERSION    tags each module after those that it requires; for scripts/release
set -euo pipefail
cd "$(dirname "$0")/.."
top=$PWD ours=github.com/distmutex/distmutex version=${1:-}

[ -z "$(git status --porcelain --untracked-files=no)" ] || { echo 'pin: commit or stash first' >&2; exit 1; }

tidy() { (cd "$1" && "$top/scripts/as-published.sh" go mod tidy); }

# require makes the modules in the folders require ours as they are now committed.
require() {
  local dir module at
  for dir; do
    for module in $(sed -nE "s,^(require)?\s+($ours\S*) v.*,\2,p" "$dir/go.mod"); do
      at=$(cd / && "$top/scripts/as-published.sh" go list -m -f '{{.Version}}' "$module@${version:-main}")
      go mod edit -require="$module@$at" -dropreplace="$module" "$dir/go.mod"
    done
    tidy "$dir"
  done
}

tag() {
  local dir
  [ -n "$version" ] || return 0
  for dir; do git tag -am "$version" "${dir:+$dir/}$version"; done
}

commit() { git commit -qam "$1" -m 'Users of a module get the versions that its go.mod requires.'; }

mapfile -t libraries < <(git ls-files 'adapters/*/go.mod' 'backend/*/go.mod' | sed 's,/go.mod$,,')

tag ''
require "${libraries[@]}"
commit "adapters, backend: require ${version:-the latest commit} of the root module"
tag "${libraries[@]}"
require cmd/dmutex
# Tidy the whole workspace, since the modules that replace ours follow their version numbers too.
go list -m -f '{{.Dir}}' | while read -r dir; do tidy "$dir" </dev/null; done
commit "dmutex: require ${version:-the latest commit} of our other modules"
tag cmd/dmutex
