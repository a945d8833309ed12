#!/usr/bin/env bash
# Runs a package's test binary for go test -exec. If the list names the package, only the tests that
# make test has left out are run. go test -run can't do that, since it applies to all packages alike.
#
#   left-out.sh LIST BINARY ARGUMENT…    test/repo/testrun writes the list
set -euo pipefail

package=$(go list -find .)
pattern=$(awk -v package="$package" '$1 == package { print $2 }' "$1")
exec "${@:2}" -test.run="$pattern"
