#!/bin/sh
# Usage: clear_folder.sh log|data. Removes the servers' folders in that folder of the repository, unless a server runs.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd -P)
folder=${1:?usage: clear_folder.sh log|data}
launcher='(store|consumer|lock|scheduler)_main'

# Succeeds if the process in the /proc folder $1 is a server of this repository. A shell or an editor that only mentions
# a launcher is not a server.
is_server() {
  words=$(tr '\0' '\n' 2>/dev/null <"$1/cmdline") || return 1
  printf '%s\n' "$words" | grep -qE "(^|/)$launcher\$" || return 1
  # A server that was started in another folder may still keep its files here.
  if ls -l "$1/fd" 2>/dev/null | grep -qF -e " -> $root/data/" -e " -> $root/log/"; then return 0; fi
  case "$(readlink "$1/cwd")/" in
    "$root"/*) printf '%s\n' "$words" | head -n 1 | grep -qE '(^|/)node[^/]*$' ;;
    *) return 1 ;;
  esac
}

running_servers() {
  if [ -d /proc/self ]; then
    for cmdline in $(grep -lsE "$launcher" /proc/[0-9]*/cmdline); do
      process=${cmdline%/cmdline}
      if is_server "$process"; then echo "${process#/proc/}"; fi
    done
  else
    # Without /proc (macOS) a server's folders are unknown, so every server counts.
    processes=$(ps -A -o pid= -o args=) || return 1
    printf '%s\n' "$processes" | awk -v launcher="[ /]$launcher( |\$)" '$2 ~ /(^|\/)node[^\/]*$/ && $0 ~ launcher { print $1 }'
  fi
}

servers=$(running_servers)
for pid in $servers; do
  echo "a server runs (process $pid); stop it first: kill $pid" >&2
done
[ -z "$servers" ] || exit 1
find "$root/$folder" -mindepth 1 -maxdepth 1 -type d -exec rm -rf {} +
echo "$folder/ is clean"
