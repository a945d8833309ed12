#!/usr/bin/env bash
# Runs gofmt, go vet and staticcheck on all modules of the workspace. Stops at the first that complains.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/go-env.sh

staticcheck=honnef.co/go/tools/cmd/staticcheck@v0.8.2

echo 'make lint: gofmt'
unformatted=$(git ls-files -z '*.go' | xargs -0 gofmt -l -s)
[ -z "$unformatted" ] || { echo "not formatted:"; echo "$unformatted"; exit 1; }

# All modules in one call, which loads and checks what they share once.
modules=$(go list -m -f '{{.Dir}}/...')
packages=()
while read -r pattern; do packages+=("$pattern"); done <<<"$modules" # the bash of macOS has no mapfile

echo 'make lint: go vet'
go vet "${packages[@]}"

echo 'make lint: staticcheck'
go run "$staticcheck" "${packages[@]}"
