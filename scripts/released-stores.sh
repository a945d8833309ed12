#!/usr/bin/env bash
# The backends that are modules import internal packages of the root, and a user may upgrade the root
# alone. So this builds those of every released commit against today's root, and runs the short tests
# of the last.
set -euo pipefail
shopt -s nullglob
cd "$(dirname "$0")/.."

mapfile -t commits < <(grep -oE '^[0-9a-f]{40}' test/compat/released/commits.txt)
mapfile -t today < <(go list -m -f '{{.Dir}}')
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for commit in "${commits[@]}"; do
  released=$(scripts/released.sh "$commit")

  # The rest of today's workspace stays, so that the clients of the stores are not compiled again.
  export GOWORK=$work/$commit.work
  go work init "${today[@]}"
  packages=()
  for file in "$released"/backend/*/go.mod; do
    module=${file%/go.mod}
    go work edit -dropuse="$PWD${module#"$released"}" -use="$module"
    packages+=("$module/...")
  done
  [ ${#packages[@]} -gt 0 ] || continue

  go build -race "${packages[@]}"
  echo "released stores: ${#packages[@]} modules of ${commit:0:8} build with today's root"
done
go test -race -vet=off -short -count=1 "${packages[@]}"
