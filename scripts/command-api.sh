#!/usr/bin/env bash
# Prints what scripts rely on in the dmutex of a checkout, one fact a line: its commands, flags and
# their defaults, environment variables, JSON fields and exit codes. scripts/api.sh compares these
# lines with those of the last release.
#
#   scripts/command-api.sh CHECKOUT
set -euo pipefail
cd "$1/cmd/dmutex"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
dmutex=$work/dmutex
GOWORK='' go build -buildvcs=false -o "$dmutex" .
unset "${!DMUTEX_@}"
export DMUTEX_BACKEND=file://$work/locks

# The manual page has each command as .SH, and each flag as .B with its text on the next line.
flags() {
  "$dmutex" man | sed 's/\\-/-/g' | awk '
    /^\.SH "dmutex / { command = substr($3, 1, length($3) - 1); print "command " command }
    /^\.B "-/ {
      line = $0; gsub(/^\.B "|"$| \[.*\]/, "", line)
      getline text
      value = match(text, /\(default: [0-9"][^)]*\)$/) ? substr(text, RSTART) : ""
      for (i = split(line, names, /, /); i > 0; i--) {
        flag = "flag " command " " names[i]
        sub(/ [A-Z]+$/, " VALUE", flag)
        print flag
        if (value != "") print flag " " value
      }
    }' | grep . # fails if the page has another form
}

# The JSON of package filelock is a stored format, which scripts don't see.
sources() { find . ! -path './internal/filelock/*' -name '*.go' ! -name '*_test.go' -exec cat {} +; }

names() {
  sources | grep -oE '"DMUTEX_[A-Z_]+' | sed 's/^"/variable /'
  # Several outputs may have a field of one name, so number them. Some include a backend.Holder.
  { sources && cat ../../backend/inspect.go; } | grep -oE 'json:"[a-z_]+' |
    awk -F'"' '{ print "JSON field " $2 " (use " ++uses[$2] ")" }'
  "$dmutex" run a -- env | sed -nE 's/^(DMUTEX_[A-Z_]+)=.*/variable \1 in the job/p'
}

# exits SITUATION ARG... prints the exit code of dmutex ARG...
exits() {
  local situation=$1 code=0
  shift
  "$dmutex" "$@" >/dev/null 2>&1 </dev/null || code=$?
  echo "exit code $code for $situation"
}

exit_codes() {
  exits '--version' --version
  exits 'an unknown command' walk
  exits 'an unknown flag' run --no-such-flag a -- true
  exits 'a missing config file' run --config "$work/missing" a -- true
  exits 'a server that is not there' run --backend "unix://$work/missing" --patience 0s a -- true
  exits 'doctor without a server' doctor --backend "unix://$work/missing"
  exits 'status of a free lock' status a
  exits 'a job that exits with 7' run a -- sh -c 'exit 7'
  exits 'a job that SIGTERM ends' run a -- sh -c 'kill $$'
  exits 'a job that does not exist' run a -- "$work/missing"
  exits 'a job that is a folder' run a -- "$work"
  exits 'a job longer than --max-hold' run --ttl 2s --max-hold 2s a -- sleep 60
  exits 'a held lock with -n' run a -- "$dmutex" run -n a -- true
  exits 'a held lock with -w' run a -- "$dmutex" run -w 100ms a -- true
  exits 'a held lock with -E 9' run a -- "$dmutex" run -n -E 9 a -- true
  exits 'status of a held lock' run a -- "$dmutex" status a
}

{ flags; names; exit_codes; } | sed 's/^/dmutex: /' | sort -u
