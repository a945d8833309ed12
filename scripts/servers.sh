#!/usr/bin/env bash
# Brings the servers that the tests run on into a folder of the user's cache:
# Redis 7, Redis 8.4 or later, Valkey 9, PgBouncer, MariaDB, and PostgreSQL if this
# machine has none. Nothing is installed and no root is needed: Debian's (or
# Ubuntu's) packages are unpacked side by side, each with the libraries it was
# built for, and run by the loader among those.
#
# The packages come from wherever this machine's own apt sources point, from the
# suites named in suites(), as the newest version that fits the flavour, and apt
# checks their signatures with the keys that those sources name.
#
#   scripts/servers.sh           fetches what is missing; prints one line a flavour
#   scripts/servers.sh promtool  does the same for the tool that tests alert rules
#   scripts/servers.sh spin      and for the model checker of test/faults/model
#
# It exits with 0 if all are there, else with 1 after having said what is
# missing and why. internal/testing/redistest and test/internal/sqltest look in the same
# folder.
set -euo pipefail

dir=${XDG_CACHE_HOME:-$HOME/.cache}/distmutex/servers-1
flavours=${*:-redis7 redis8 valkey9 postgres pgbouncer mariadb}

say() { printf 'servers: %s\n' "$*" >&2; }

# The package that holds a flavour's executable, and the versions that will do.
package() {
  case $1 in
    redis*) echo redis-tools ;;
    valkey*) echo valkey-tools ;;
    postgres) apt-cache depends postgresql | awk '$2 ~ /^postgresql-[0-9]+$/ { print $2; exit }' ;;
    pgbouncer | promtool | spin) echo "$1" ;;
    mariadb) echo mariadb-server-core ;;
  esac
}
fits() {
  case $1 in
    redis7) echo '^([0-9]+:)?7\.' ;;
    redis8) echo '^([0-9]+:)?8\.([4-9]|[1-9][0-9])\.' ;;
    valkey9) echo '^([0-9]+:)?9\.' ;;
    postgres | pgbouncer | mariadb | promtool | spin) echo . ;;
  esac
}

# The suites that between them serve all flavours.
suites() {
  local ID='' ID_LIKE=''
  # shellcheck disable=SC1091
  . /etc/os-release
  case " $ID $ID_LIKE " in
    *' ubuntu '*) echo noble devel ;;
    *' debian '*) echo bookworm sid experimental ;;
  esac
}

# executables prints where a flavour's may be.
executables() {
  case $1 in
    postgres) command -v postgres || true; ls -d /usr/lib/postgresql/*/bin/postgres "$dir"/postgres/usr/lib/postgresql/*/bin/postgres 2>/dev/null || true ;;
    pgbouncer | mariadb) echo "$dir/$1/server" ;;
    promtool | spin) echo "$dir/$1/$1" ;;
    *) echo "$dir/bin/$1-server" ;;
  esac
}

# A flavour is there if its executable runs.
version() {
  local exe v flag=--version
  [ "$1" != spin ] || flag=-V
  while read -r exe; do
    v=$("$exe" "$flag" 2>/dev/null) && [[ $v =~ ((Redis|Valkey)' server v='|'postgres (PostgreSQL) '|'PgBouncer '|'Ver '|'promtool, version '|'Spin Version ')[0-9.]+ ]] && echo "${BASH_REMATCH[0]}" && return
  done < <(executables "$1")
  return 1
}

# look puts what is there into $lines and what is not into $todo.
look() {
  local f v
  lines='' todo=''
  for f in $flavours; do
    if v=$(version "$f"); then lines+="$f: $v"$'\n'; else todo+=" $f"; fi
  done
}

# own_source prints this machine's main apt source, in the deb822 form, without
# its suites. Both forms of sources are read; the distribution's usual files
# come first, so that another publisher's source is not taken for its own.
own_source() {
  local sourceparts='' sourcelist='' f
  eval "$(apt-config shell sourceparts Dir::Etc::sourceparts/d sourcelist Dir::Etc::sourcelist/f)"
  for f in "$sourceparts"{debian,ubuntu}.sources "$sourcelist" "$sourceparts"*.list "$sourceparts"*.sources; do
    [ -r "$f" ] || continue
    case $f in
      *.sources) stanza <"$f" && return ;;
      *) one_line <"$f" && return ;;
    esac
  done
  return 1
}

# stanza takes the first one that serves main and is not for security alone.
# Its continued lines (an inline key, say) stay with their field.
stanza() {
  awk '
    function flush() {
      if (uris != "" && uris !~ /security/ && suites !~ /-security/ && types ~ /(^| )deb( |$)/ &&
          comps ~ /(^| )main( |$)/ && enabled !~ /^no/) { printf "%s", text; found = 1; exit }
      text = uris = types = suites = comps = enabled = ""
    }
    /^#/ { next }
    /^[ \t]*$/ { flush(); next }
    /^[^ \t]/ {
      field = tolower($0); sub(/:.*/, "", field)
      value = $0; sub(/^[^:]*:[ \t]*/, "", value)
      if (field == "uris") uris = value
      if (field == "types") types = value
      if (field == "suites") suites = value
      if (field == "components") comps = value
      if (field == "enabled") enabled = tolower(value)
    }
    field != "types" && field != "suites" && field != "targets" { text = text $0 "\n" }
    END { if (!found) { flush() } exit !found }'
}

# one_line does the same for "deb [options] URI suite components".
one_line() {
  awk '
    $1 != "deb" { next }
    {
      line = $0; options = ""
      if (match(line, /\[[^]]*\]/)) {
        options = substr(line, RSTART + 1, RLENGTH - 2)
        line = substr(line, 1, RSTART - 1) substr(line, RSTART + RLENGTH)
      }
      n = split(line, word, /[ \t]+/)
      comps = ""
      for (i = 4; i <= n && word[i] !~ /^#/; i++) comps = comps " " word[i]
      if (word[2] ~ /security/ || word[3] ~ /-security/ || comps !~ / main( |$)/) next
      printf "URIs: %s\nComponents:%s\n", word[2], comps
      if (match(options, /signed-by=[^ ]+/)) printf "Signed-By: %s\n", substr(options, RSTART + 10, RLENGTH - 10)
      if (match(options, /trusted=[^ ]+/)) printf "Trusted: %s\n", substr(options, RSTART + 8, RLENGTH - 8)
      found = 1; exit
    }
    END { exit !found }'
}

# prepare makes a private apt in $1, which knows nothing of what is installed
# here: a package's libraries are all fetched, whatever this machine has.
prepare() {
  mkdir -p "$1"/{parts,lists/partial,cache/archives/partial,debs}
  { own_source && printf 'Types: deb\nTargets: Packages\nSuites: %s\n' "$(suites)"; } >"$1/parts/own.sources" || {
    say 'no apt source of the distribution was found'
    return 1
  }
  # Nothing of these is run: they are for users, services, a real install and a
  # compiler of queries.
  local p
  for p in adduser systemd passwd debconf openssl-provider-legacy postgresql-common postgresql-client-common ssl-cert perl libllvm{14..30}; do
    printf 'Package: %s\nStatus: install ok installed\nVersion: 99:1\nArchitecture: all\nMulti-Arch: foreign\nDescription: not needed\nMaintainer: none\n\n' "$p"
  done >"$1/status"
  # The machine's own settings (a proxy, say) hold except for what follows. They
  # are read once: apt would let them override a file of ours.
  { apt-config dump; cat; } >"$1/apt.conf" <<CONF
Dir::Etc::main "/dev/null";
Dir::Etc::parts "/dev/null";
Dir::Etc::sourcelist "/dev/null";
Dir::Etc::sourceparts "$1/parts";
Dir::Etc::preferences "/dev/null";
Dir::Etc::preferencesparts "/dev/null";
Dir::State::status "$1/status";
Dir::State::Lists "$1/lists";
Dir::Cache "$1/cache";
Dir::Cache::pkgcache "pkgcache.bin";
APT::Default-Release "";
APT::Sandbox::User "$(id -un)";
APT::Update::Error-Mode "any";
Acquire::Retries "3";
Acquire::http::Timeout "30";
CONF
  # A suite that is gone must not cost those that are served.
  APT_CONFIG=$1/apt.conf apt-get -q update >"$1/update.log" 2>&1 ||
    { say 'not all of the package lists could be had:'; grep -E '^[EW]:' "$1/update.log" | head -n 5 >&2; }
}

# fetch unpacks one flavour. Each step says that it failed: in a condition, as it
# is called, set -e does nothing.
fetch() {
  local f=$1 work=$2 pkg v new=$2/$1
  pkg=$(package "$f")
  v=$(apt-cache madison "$pkg" | awk -F' *[|] *' -v want="$(fits "$f")" '$2 ~ want { print $2; exit }')
  [ -n "$v" ] || { say "$f: no suite of ($(suites)) serves a fitting $pkg"; return 1; }
  say "$f: fetching $pkg $v"
  apt-get -qq --no-install-recommends -s install "$pkg=$v" |
    awk '$1 == "Inst" && ($2 ~ /^lib/ || $2 == pkg) { sub(/^\(/, "", $3); print $2 "=" $3 }' pkg="$pkg" >"$work/$f.list" || return 1
  mkdir -p "$work/debs/$f" "$new"
  (cd "$work/debs/$f" && xargs apt-get -qq download <"$work/$f.list") || return 1
  local deb
  for deb in "$work/debs/$f"/*.deb; do dpkg-deb -x "$deb" "$new" || return 1; done
  find "$new/usr/share" -mindepth 1 -maxdepth 1 ! -name postgresql ! -name mariadb ! -name mysql -exec rm -rf {} +
  rm -rf "${new:?}"/usr/lib/*/gconv
  case $f in
    postgres) wrap_postgres "$new" || return 1 ;;
    pgbouncer) wrap_server "$f" "$new" usr/sbin/pgbouncer || return 1 ;;
    mariadb) wrap_server "$f" "$new" usr/sbin/mariadbd || return 1 ;;
    promtool | spin) wrapper "$f" "$new" "usr/bin/$f" . "$f" >"$new/$f" && chmod 755 "$new/$f" || return 1 ;;
    *) wrap_redis "$f" "$new" || return 1 ;;
  esac
  rm -rf "${dir:?}/$f"
  mv "$new" "$dir/$f"
  version "$f" >/dev/null || { say "$f: it was unpacked and does not run:"; "$(executables "$f" | tail -n 1)" --version >&2; return 1; }
}

# wrapper prints the script that runs an executable of the packages in folder $2 by
# their own loader. The script stands at $4 below that folder's root, seen the other
# way round, and calls the program $5.
wrapper() {
  local f=$1 tree=$2 exe=$3 root=$4 name=$5 loader lib
  loader=$(cd "$tree" && find lib* usr/lib* -type f -name 'ld-linux*.so*' -print -quit 2>/dev/null)
  if [ -z "$loader" ] || [ ! -x "$tree/$exe" ]; then
    say "$f: the packages hold no loader or no $exe"
    return 1
  fi
  lib=$(basename "$(dirname "$loader")")
  cat <<SH
#!/bin/sh
root=\${0%/*}/$root
exec "\$root/$loader" --library-path "\$root/usr/lib/$lib:\$root/lib/$lib" --argv0 "$name" "\$root/$exe" "\$@"
SH
}

# wrap_redis makes the server's script. The packages' executable is the server too,
# when it is called so.
wrap_redis() {
  local f=$1 tree=$2 name=${1%%[0-9]*}
  wrapper "$f" "$tree" "usr/bin/$name-check-rdb" "../$f" "$name-server" >"$tree/script" || return 1
  chmod 755 "$tree/script" && mv "$tree/script" "$dir/bin/$f-server"
}

# wrap_postgres puts scripts in the place of executables, which find their other
# files from where they stand.
wrap_postgres() {
  local tree=$1 bin exe
  bin=$(cd "$tree" && echo usr/lib/postgresql/*/bin)
  for exe in initdb postgres; do
    mv "$tree/$bin/$exe" "$tree/$bin/$exe.bin" || return 1
    wrapper postgres "$tree" "$bin/$exe.bin" ../../../../.. "\$0" >"$tree/$bin/$exe" || return 1
    chmod 755 "$tree/$bin/$exe"
  done
}

# wrap_server puts a script named server at the top of the tree, so that the tree
# still works when a test copies it to where an unprivileged user can read it.
wrap_server() {
  local f=$1 tree=$2 exe=$3
  wrapper "$f" "$tree" "$exe" . "${exe##*/}" >"$tree/server" && chmod 755 "$tree/server"
}

fetch_missing() {
  local f tool
  for tool in apt-get apt-cache apt-config dpkg-deb flock; do
    command -v "$tool" >/dev/null || { say "without $tool nothing can be fetched here"; return; }
  done
  mkdir -p "$dir/bin"
  exec 9>"$dir/lock"
  flock 9 # one run at a time; the next finds the work done
  look
  [ -n "$todo" ] || return 0
  rm -rf "$dir"/tmp.* # of a run that was killed
  work=$(mktemp -d "$dir/tmp.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  prepare "$work" || return 0
  export APT_CONFIG=$work/apt.conf
  for f in $todo; do fetch "$f" "$work" || say "$f: could not be fetched"; done
}

look
if [ -n "$todo" ]; then
  fetch_missing
  look
fi
printf '%s' "$lines"
[ -z "$todo" ] || { say "missing:$todo"; exit 1; }
