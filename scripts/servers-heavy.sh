#!/usr/bin/env bash
# Brings the servers and tools that only the long tests need into the folder of scripts/servers.sh:
# etcd is built from its Go module, in the version of test/stores/servers/etcd/go.mod. promtool is Debian's.
# The others are conda-forge's builds, which takes micromamba on PATH. Nothing is installed and no root
# is needed.
#
#   scripts/servers-heavy.sh         fetches what is missing; prints one line a program
#   scripts/servers-heavy.sh mysqld  fetches only MySQL, which the tests use if DISTMUTEX_MYSQLD names it
#
# It exits with 0 if all are there, else with 1 after having said what is missing and why.
set -euo pipefail
cd "$(dirname "$0")/.."

dir=${XDG_CACHE_HOME:-$HOME/.cache}/distmutex/servers-1

# Each line has a program, its package and the version.
packages='
kube-apiserver kubernetes-server 1.34.3
kubectl        kubernetes-client 1.34.3
minio          minio-server      2025.01.20.14.49.07
garage         garage            2.2.0'

say() { printf 'servers: %s\n' "$*" >&2; }

# The folders have the version in their names, so a new version is fetched anew.
conda() {
  local program=$1 package=$2 version=$3 prefix=$dir/$2-$3
  if [ ! -f "$prefix/complete" ]; then
    command -v micromamba >/dev/null || { say "$program: without micromamba it can't be fetched"; return 1; }
    say "$program: fetching $package $version"
    rm -rf "$prefix"
    micromamba create -q -y -r "$dir/micromamba" -p "$prefix" --override-channels -c conda-forge "$package=$version" >&2 </dev/null || return 1
    touch "$prefix/complete"
  fi
  ln -sf "$prefix/bin/$program" "$dir/bin/$program"
  echo "$program: $version"
}

etcd() {
  local module=go.etcd.io/etcd/server/v3 version program
  version=$(GOWORK=off go list -C test/stores/servers/etcd -m -f '{{.Version}}' $module) || return 1
  program=$dir/etcd-$version
  if [ ! -x "$program" ]; then
    say "etcd: building $version"
    GOWORK=off go build -C test/stores/servers/etcd -o "$program.new" $module && mv "$program.new" "$program" || return 1
  fi
  ln -sf "$program" "$dir/bin/etcd"
  echo "etcd: ${version#v}"
}

mkdir -p "$dir/bin"
if command -v flock >/dev/null; then
  exec 9>"$dir/heavy.lock"
  flock 9 # one run at a time; the next finds the work done
fi

if [ "${1:-}" = mysqld ]; then
  conda mysqld mysql-server 9.6.0
  exit
fi

missing=''
while read -r program package version; do
  [ -z "$program" ] || conda "$program" "$package" "$version" || missing+=" $program"
done <<<"$packages"
etcd || missing+=' etcd'
scripts/servers.sh promtool || missing+=' promtool' # conda-forge's Prometheus lacks it
[ -z "$missing" ] || { say "missing:$missing"; exit 1; }
