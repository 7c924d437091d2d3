# Starts Node.js on this file, which the build continues with the program. V8 accepts the heap flags only at startup, and
# they depend on the memory limit.

# A request to reload must not kill a node that is starting. Node.js resets the signal, so src/main.ts does this again.
if [ "$1" = start ] && [ ! -t 1 ]; then trap '' HUP; fi

# Runs src/node/launch-main.ts, without the user's preloads or debugger. $0 may be a symbolic link.
plan() {
  NODE_OPTIONS='' NODE_EXTRA_CA_CERTS='' node --no-warnings \
    -e 'require(path.join(fs.realpathSync(process.argv[1]), "../node/launch-main.js"))' -- "$0" "$1"
}

# Only long-running commands repay that extra process. For the others, V8 starts with a small heap.
heap_flags=--max-semi-space-size=32
case $1 in
start | cluster | backup | restore | bench) eval "$(plan "$NODE_OPTIONS")" ;;
esac

# Debian's /bin/sh drops variables with "-" or "." in their names. This passes them on to src/main.ts, from Linux's copy.
LAUNCHER_FLOCKMQ_VARIABLES="$(
  exec 2>/dev/null
  grep -z '^FLOCKMQ_[^=]*[^A-Za-z0-9_=][^=]*=' /proc/$$/environ | base64
)"
export LAUNCHER_FLOCKMQ_VARIABLES

# shellcheck disable=SC2086
exec node $heap_flags -- "$0" "$@"
