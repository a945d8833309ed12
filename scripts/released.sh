#!/usr/bin/env bash
# Unpacks a released commit into a folder of the user's cache, once, and prints
# the folder.
#
#   scripts/released.sh [first|last|COMMIT]    first or last of test/compat/released/commits.txt; the default is last
set -euo pipefail
cd "$(dirname "$0")/.."

listed() { sed -nE 's/^([0-9a-f]{40})( .*)?$/\1/p' test/compat/released/commits.txt; }
case ${1:-last} in
  first) commit=$(listed | head -1) ;;
  last) commit=$(listed | tail -1) ;;
  *) commit=$(git rev-parse "$1") ;;
esac
git cat-file -e "$commit^{commit}" 2>/dev/null || {
  echo "released: this clone has no commit $commit, with which today's code is compared." >&2
  echo 'released: it needs the whole history: git fetch --unshallow, or fetch-depth: 0 in a workflow.' >&2
  exit 1
}

dir=${XDG_CACHE_HOME:-$HOME/.cache}/distmutex/released/$commit
if [ ! -d "$dir" ]; then
  mkdir -p "${dir%/*}"
  new=$(mktemp -d "$dir.XXXXXX")
  trap 'rm -rf "$new"' EXIT
  git archive "$commit" | tar -xC "$new"
  [ -d "$dir" ] || mv "$new" "$dir" # otherwise another run was quicker
fi
echo "$dir"
