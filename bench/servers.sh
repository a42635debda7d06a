# shellcheck shell=bash disable=SC2154,SC2034
# For the scripts beside it: quorate and its peer side by side, and their reports in $ours and $theirs.
# Expects $quorate and $bench (binaries), $peer (empty for none) and $programs (the peer's folder).

dir=$(mktemp -d "${TMPDIR:-/tmp}/quorate-bench.XXXXXX")
servers=() network=()
finish() {
  local server
  for server in "${servers[@]}"; do
    kill "$server" 2>/dev/null || true
    wait "$server" || true
  done
  servers=()
}
trap 'finish; rm -rf "$dir"' EXIT

free_ports() { # COUNT
  python3 -c '
import socket, sys
held = [socket.socket() for _ in range(int(sys.argv[1]))]
for one in held: one.bind(("127.0.0.1", 0))
print(*(one.getsockname()[1] for one in held))' "$1"
}

read -r listen API_PORT ETCD_PORT ETCD_PEER_PORT < <(free_ports 4)
export API_PORT ETCD_PORT ETCD_PEER_PORT PEERS_BIN=$programs PKI=$dir/pki
ours=$dir/ours.jsonl theirs=$dir/theirs.jsonl
touch "$ours" "$theirs"

up() { # DIRECTORY: the command that serves from it, $without some parts and with the scheduler's $profiles
  command=("$quorate" up --runtime none --listen "127.0.0.1:$listen" --name bench --log-level warn
    --data-dir "$1/data" --kubeconfig "$1/kubeconfig" ${without:+--without "$without"} "${network[@]}"
    ${profiles:+--scheduler-config "$profiles"})
}

say() { echo "bench: $*, load $(cut -d' ' -f1 /proc/loadavg)" >&2; }

await_file() { # FILE, which a server that was just started writes
  local _
  for _ in $(seq 200); do
    [ -s "$1" ] && return
    sleep 0.05
  done
  echo "bench: $1 did not appear" >&2
  exit 1
}

serve() { # NAME: start both servers on the directories $dir/NAME-*; sets `our` and `their`, what the load generator needs
  up "$dir/$1-ours"
  mkdir -p "$dir/$1-ours"
  "${command[@]}" >"$dir/$1-ours/log" 2>&1 &
  servers=($!)
  our=(--kubeconfig "$dir/$1-ours/kubeconfig" --pid "${servers[0]}")
  our_pids=(--pid "${servers[0]}")
  await_file "$dir/$1-ours/kubeconfig"
  [ -n "$peer" ] || return 0
  tests/peers/serve "$dir/$1-theirs" >"$dir/$1-theirs.log" 2>&1 &
  servers+=($!)
  await_file "$dir/$1-theirs/pids"
  their_pids=()
  local pid
  while read -r pid; do their_pids+=(--pid "$pid"); done <"$dir/$1-theirs/pids"
  their=(--kubeconfig "$dir/$1-theirs/kubeconfig" "${their_pids[@]}")
}

serve_one() { # ours|theirs NAME: start that side alone; sets `target` for the load generator, `kubeconfig` and `reports`
  local home=$dir/$2-$1 pid
  mkdir -p "$home"
  kubeconfig=$home/kubeconfig reports=$dir/$1.jsonl
  target=(--kubeconfig "$kubeconfig")
  if [ "$1" = ours ]; then
    up "$home"
    "${command[@]}" >"$home/log" 2>&1 &
    servers=($!)
    target+=(--pid $!)
    await_file "$kubeconfig"
  else
    tests/peers/serve "$home" >"$home.log" 2>&1 &
    servers=($!)
    await_file "$home/pids"
    while read -r pid; do target+=(--pid "$pid"); done <"$home/pids"
  fi
}

status_field() { # NAME, of the status once there is a leader
  local _ value
  for _ in $(seq 300); do
    value=$("$quorate" status --kubeconfig "$kubeconfig" -o json 2>/dev/null |
      jq -er --arg name "$1" 'select(.leader and .nodes) | .[$name]') && [ -n "$value" ] && echo "$value" && return
    sleep 0.2
  done
  echo "bench: the members have no leader" >&2
  return 1
}

serve_members() { # COUNT: as `serve_one ours`, with the kubeconfig of the leader
  local ports member members=
  read -ra ports < <(free_ports $((2 * $1)))
  for ((member = 0; member < $1; member++)); do members+=,m$member=127.0.0.1:${ports[member + $1]}; done
  "$quorate" pki create --dir "$dir/ca" >/dev/null

  target=()
  for ((member = 0; member < $1; member++)); do
    kubeconfig=$dir/m$member.kubeconfig
    "$quorate" kubeconfig --pki-dir "$dir/ca" --server "https://127.0.0.1:${ports[member]}" --out "$kubeconfig" >/dev/null
    "$quorate" server --name "m$member" --data-dir "$dir/m$member" --pki-dir "$dir/ca" --initial-members "${members#,}" \
      --listen "127.0.0.1:${ports[member]}" --listen-peer "127.0.0.1:${ports[member + $1]}" --log-level warn "${network[@]}" \
      >"$dir/m$member.log" 2>&1 &
    servers+=($!)
    target+=(--pid $!)
  done

  kubeconfig=$dir/$(status_field leader).kubeconfig
  target+=(--kubeconfig "$kubeconfig")
}

simulate() { # COUNT [FLAG…]: nodes for the side that `serve_one` has started; they end before it
  "$quorate" node --simulated-nodes "$1" --name sim --zone a,b,c --kubeconfig "$kubeconfig" --log-level error "${@:2}" &
  servers=($! "${servers[@]}")
}

both() { # SUB-COMMAND WORD…: of ours, then of the peer
  say "$*"
  "$bench" --json "$1" "${our[@]}" "${@:2}" >>"$ours"
  if [ -n "$peer" ]; then
    "$bench" --json "$1" "${their[@]}" "${@:2}" >>"$theirs"
  fi
}

memory() { # SECONDS WORD…: of both at once
  say "memory"
  "$bench" --json memory "${our_pids[@]}" --settle "$@" >>"$ours" &
  local waiting=$!
  if [ -n "$peer" ]; then
    "$bench" --json memory "${their_pids[@]}" --settle "$@" >>"$theirs"
  fi
  wait "$waiting"
}
