# shellcheck shell=bash
# For scripts that start servers in a folder of their own, with their logs in ./*.log.

free_ports() { # COUNT
  python3 -c '
import socket, sys
held = [socket.socket() for _ in range(int(sys.argv[1]))]
for one in held: one.bind(("127.0.0.1", 0))
print(*(one.getsockname()[1] for one in held))' "$1"
}

await() { # COMMAND...
  local end=$((SECONDS + 180))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "timed out: $*"; tail ./*.log; exit 1; } >&2
    sleep 0.2
  done
}

stop() { kill "$1"; wait "$1" || true; }
