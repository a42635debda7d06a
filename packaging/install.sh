#!/bin/sh
# Install Quorate from a release's files, and start a server or join a node. `sh install.sh --help` says how.
# Everything is inside one pair of braces, so a shell that gets only a part of this script runs none of it.
{
set -eu

usage() {
  cat <<'USAGE'
Usage: install.sh --from URL|DIR [server|node] [OPTIONS]

Installs Quorate from the release's files at URL or in DIR, once their checksum matches SHA256SUMS there.

  server                  Also start a cluster of one member, with a node on this machine
  node                    Also join this machine to a cluster as a node

  --address IP            Where others reach this machine [default: the address of the default route]
                          A server with an IPv6 address starts an IPv6-only cluster
  --join ADDR:PORT,...    node: members of the cluster
  --token-file FILE       node: holds what `quorate token create` printed [default: $QUORATE_TOKEN]
  --name NAME             [default: the host name, up to its first dot]
  --zone ZONE             The zone of the node, and of a server's member
  --labels KEY=VALUE,...  Labels of the node
  --register-with-taints KEY[=VALUE]:EFFECT,...
                          Taints that the Node is created with
  --provider-id ID        The machine's identifier at its cloud provider
  --cloud-provider external
                          A cloud-controller-manager initializes the Node
  --image-archives FILES  Image archives for the node to load, separated by commas
  --tarball               Unpack the tarball into /usr/local, even where apt could install the package
  --upgrade               Replace the installed version or build; restarts nothing
  --timeout SECONDS       How long to wait for a service to become ready [default: 120]

Files that exist in /etc/quorate are used as they are, and a service that runs is left alone.
USAGE
}

say() { printf 'install: %s\n' "$*"; }
fail() { say "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }

# These values go into YAML and systemd's files, so they must not need escaping.
check() { # VALUE CHARACTERS WHAT EXAMPLE
  case $1 in *[!$2]*) fail "invalid $3 (example: $4)" ;; esac
}

parse() {
  from='' role='' address='' join='' token_file='' name='' archives='' method='' upgrade='' timeout=120
  zone='' labels='' taints='' provider_id='' cloud_provider=''
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage && exit ;;
      server | node)
        [ -z "$role" ] || fail 'choose either server or node; a server also runs a node'
        role=$1
        ;;
      --tarball) method=tarball ;;
      --upgrade) upgrade=yes ;;
      --token | --token=*) fail 'ps shows a command line to every user; pass the token by --token-file or QUORATE_TOKEN' ;;
      --*=*) set_option "${1%%=*}" "${1#*=}" ;;
      --*)
        set_option "$1" "${2:-}"
        shift
        ;;
      # Not repeated, since it may be a token.
      *) fail 'expected server, node or an option; see --help' ;;
    esac
    shift
  done

  [ -n "$from" ] || fail "--from is missing; give the URL or the directory that holds the release's SHA256SUMS"
  [ -z "$join$token_file" ] || [ "$role" = node ] || fail '--join and --token-file need the word node; see --help'
  [ -z "$address$name$archives$zone$labels$taints$provider_id$cloud_provider" ] || [ -n "$role" ] ||
    fail 'the options that describe this machine need the word server or node; see --help'
  check_labels
}

has_line() { printf '%s\n' "$1" | grep -qxE "$2"; }

# The node would refuse these too, but only once they are in its settings, which a second run cannot change.
check_labels() {
  word='[0-9a-zA-Z]([0-9a-zA-Z._-]{0,61}[0-9a-zA-Z])?'
  part='[0-9a-z]([0-9a-z-]*[0-9a-z])?'
  key="($part(\\.$part)*/)?$word"
  reserved='([^/=]*\.)?(kubernetes|k8s)\.io/.*'
  own='(([^/]*\.)?(node|kubelet)\.kubernetes\.io/.*|(topology|failure-domain\.beta)\.kubernetes\.io/(region|zone)=.*)'
  own="$own|(kubernetes\\.io/(hostname|arch|os)|beta\\.kubernetes\\.io/(arch|os|instance-type))=.*"

  has_line "$zone" "($word)?" || fail 'invalid --zone (example: eu-west-1a)'
  has_line "$labels," "($key=($word)?,)+|," || fail 'invalid --labels (example: pool=web,example.com/disk=ssd)'
  has_line "$taints," "($key(=($word)?)?:(NoSchedule|PreferNoSchedule|NoExecute),)+|," ||
    fail 'invalid --register-with-taints (example: dedicated=gpu:NoSchedule)'

  seen=' '
  for item in $(echo "$labels,$taints" | tr , ' '); do
    # A label is identified by its key, and a taint by its key and effect.
    case $item in
      *:*) id=${item%%[=:]*}:${item##*:} ;;
      *)
        id=${item%%=*}
        ! has_line "$item" "$reserved" || has_line "$item" "$own" ||
          fail "--labels: a node may not give itself the label $id; set it with \`kubectl label node\`"
        ;;
    esac
    case $seen in *" $id "*) fail "$id is given twice; remove one" ;; esac
    seen="$seen$id "
  done
}

set_option() { # OPTION VALUE
  case $1 in
    --from) from=${2%/} ;;
    --address) address=$2 && check "$2" '0-9a-fA-F.:' "$1" 10.0.0.1 ;;
    --join) join=$2 && check "$2" ']0-9a-zA-Z.:,[-' "$1" 10.0.0.1:6443,10.0.0.2:6443 ;;
    --token-file) token_file=$2 ;;
    --name) name=$2 && check "$2" '0-9a-z.-' "$1" node-1 ;;
    --image-archives) archives=$2 && check "$2" '0-9a-zA-Z._/,+-' "$1" /srv/a.tar,/srv/b.tar ;;
    --zone) zone=$2 && check "$2" '0-9a-zA-Z._-' "$1" eu-west-1a ;;
    --labels) labels=${labels:+$labels,}$2 && check "$2" '0-9a-zA-Z._/=,-' "$1" pool=web,example.com/disk=ssd ;;
    --register-with-taints) taints=${taints:+$taints,}$2 && check "$2" '0-9a-zA-Z._/=:,-' "$1" dedicated=gpu:NoSchedule ;;
    --provider-id) provider_id=$2 && check "$2" '0-9a-zA-Z._/:@=+%()-' "$1" aws:///eu-west-1a/i-0123456789abcdef0 ;;
    --cloud-provider) cloud_provider=$2 && { [ "$2" = external ] || fail "invalid $1; its only value is external"; } ;;
    --timeout) timeout=$2 && check "$2" 0-9 "$1" 120 ;;
    *) fail "unknown option $1; see --help" ;;
  esac
  case $2 in '' | --*) fail "$1 needs a value; see --help" ;; esac
}

is_active() { systemctl is-active --quiet "$1"; }

check_machine() {
  [ "$(uname -s)" = Linux ] || fail 'Quorate runs only on Linux'
  case $(uname -m) in
    x86_64) architecture=amd64 ;;
    aarch64 | arm64) architecture=arm64 ;;
    *) fail "there is no release for $(uname -m); Quorate runs on x86-64 and arm64" ;;
  esac
  [ "$(getconf LONG_BIT 2>/dev/null)" != 32 ] || fail 'this is a 32-bit system on a 64-bit kernel; Quorate needs a 64-bit system'
  [ "$(id -u)" = 0 ] || fail 'this needs root; run it with sudo'
  has sha256sum || fail 'sha256sum is missing; install coreutils'
  [ -z "$role" ] || [ -d "$root/run/systemd/system" ] ||
    fail "systemd is not running; leave out '$role' to install only, and run \`quorate up\`"
}

# A second copy would shadow the first or be shadowed by it, so an installation keeps its method.
choose_method() {
  if [ -e "$root/usr/bin/quorate" ]; then
    [ "$method" != tarball ] || fail 'the package is installed; leave out --tarball, or remove the package first'
    [ ! -e "$root/usr/local/bin/quorate" ] || fail 'both /usr/bin and /usr/local/bin have a quorate; remove one of them'
    method=package
  elif [ -z "$method" ] && [ ! -e "$root/usr/local/bin/quorate" ] && has apt-get && has dpkg-query; then
    method=package
  else
    method=tarball
  fi

  if [ $method = package ]; then prefix=$root/usr; else prefix=$root/usr/local; fi
  quorate=$prefix/bin/quorate
}

# An option that an existing file contradicts would otherwise be ignored in silence.
check_setting() { # FILE KEY VALUE
  [ -n "$3" ] && [ -e "$1" ] || return 0
  setting=$(sed -n "s/^$2://p" "$1" | tr -d "][\"' ")
  [ "$2" != listen ] || setting=${setting%:*}
  [ "$setting" = "$(echo "$3" | tr -d '][')" ] ||
    fail "$1 exists and does not have '$2: $3'; edit it and restart its service, or leave out the option"
}

# Settings outlive a failed start, and a second run cannot change them, so they are checked before they are written.
check_name() {
  member=${name:-$(uname -n | cut -d. -f1 | tr '[:upper:]' '[:lower:]')}
  label='[a-z0-9]([a-z0-9-]*[a-z0-9])?'
  { [ ${#member} -le 63 ] && echo "$member" | grep -qxE "$label(\\.$label)*"; } ||
    fail "invalid node name \"$member\"; choose one with --name (example: node-1)"
}

check_address() {
  [ -z "$address" ] || ip -o address | tr / ' ' | grep -qiF " $address " ||
    fail "$address is not an address of this machine; choose one from \`ip address\`"
}

check_ports() { # PORT...
  for port; do
    [ -z "$(ss -Hltn "sport = :$port" 2>/dev/null)" ] ||
      fail "port $port is in use, perhaps by another Kubernetes; stop the program that \`ss -ltnp\` shows, and run this again"
  done
}

check_role() {
  if [ "$role" = server ]; then
    check_setting "$etc/server.yaml" listen "$address"
    check_setting "$etc/server.yaml" name "$name"
    check_setting "$etc/server.yaml" zone "$zone"
    if [ ! -e "$etc/server.yaml" ]; then
      if [ -e "$data/store" ] || is_active quorate; then
        fail "this machine has a member already, but no $etc/server.yaml; write that file with the member's flags"
      fi
      [ ! -e "$etc/node.yaml" ] || grep -qF "$WRITTEN_FOR_SERVER" "$etc/node.yaml" ||
        fail "$etc/node.yaml makes this machine a node of another cluster; remove that node and this file first"
      check_name
    elif [ ! -e "$etc/node.yaml" ]; then
      [ -z "$labels$taints$provider_id$cloud_provider" ] ||
        fail "with your own $etc/server.yaml, no node is added; give the node's options in a second run with the word node"
      return
    fi
  fi

  check_setting "$etc/node.yaml" join "$join"
  check_setting "$etc/node.yaml" name "$name"
  check_setting "$etc/node.yaml" zone "$zone"
  check_setting "$etc/node.yaml" labels "$labels"
  check_setting "$etc/node.yaml" register-with-taints "$taints"
  check_setting "$etc/node.yaml" provider-id "$provider_id"
  check_setting "$etc/node.yaml" cloud-provider "$cloud_provider"
  check_setting "$etc/node.yaml" image-archives "$archives"
  for archive in $(echo "$archives" | tr , ' '); do
    case $archive in /*) ;; *) fail "--image-archives: $archive is a relative path; give its absolute path" ;; esac
  done
  if [ $method = tarball ]; then
    for program in containerd runc nft ip; do
      has $program || fail "a node needs $program; install containerd, runc, nftables and iproute2 first"
    done
  fi
  [ "$role" != node ] || check_join
}

check_join() {
  if [ -n "$token_file" ]; then
    [ -r "$token_file" ] || fail "cannot read the token file $token_file; check its path"
    token=$(tr -d ' \r\n' <"$token_file")
  fi
  check "$token" '0-9a-zA-Z.:_=+/-' token "the line that \`quorate token create\` prints"
  case $token in '' | ?*.?*.?*) ;; *) fail "invalid token: it has the form ID.SECRET.HASH, as \`quorate token create\` prints it" ;; esac
  check_setting "$etc/node.yaml" node-address "$address"
  [ ! -e "$etc/node.yaml" ] || return 0

  check_name
  ! is_active quorate-node || fail "a node runs already, but there is no $etc/node.yaml; write that file with the node's flags"
  [ -n "$join" ] || fail 'a node needs --join with the address of a member, such as 10.0.0.1:6443'
  for endpoint in $(echo "$join" | tr , ' '); do
    case $endpoint in *:*[0-9]) ;; *) fail "--join: $endpoint has no port (example: 10.0.0.1:6443)" ;; esac
  done
  [ -n "$token" ] || fail "a node needs a token; run \`quorate token create\` on a server, and pass it by --token-file or QUORATE_TOKEN"
}

# Also from a directory, so that the file which is checked is the file which is installed.
fetch() { # FILE
  case $from in
    http://* | https://*)
      if has curl; then
        curl --fail --silent --show-error --location --proto-redir "=https,${from%%:*}" --retry 3 --connect-timeout 30 \
          --speed-limit 1 --speed-time 60 --output "$work/$1" "$from/$1"
      elif has wget; then
        wget -q -T 60 -O "$work/$1" "$from/$1"
      else
        fail 'a download needs curl or wget; install one, or give --from a directory'
      fi
      ;;
    *) cp -- "${from#file://}/$1" "$work/$1" ;;
  esac || fail "cannot get $from/$1; check --from, and the free space in ${TMPDIR:-/tmp}"
}

choose_file() {
  fetch SHA256SUMS
  number='\([0-9][0-9A-Za-z.-]*\)'
  if [ $method = package ]; then pattern="quorate_${number}_$architecture\\.deb"; else pattern="quorate-$number-linux-$architecture\\.tar\\.gz"; fi
  tr -d '\r' <"$work/SHA256SUMS" | sed -n "s/^\\([0-9a-f]\\{64\\}\\) [ *]\\($pattern\\)\$/\\1 \\2 \\3/p" >"$work/candidates"

  count=$(($(wc -l <"$work/candidates")))
  [ $count = 1 ] || fail "$from/SHA256SUMS lists $count ${method}s for $architecture instead of one; give --from the files of one release"
  read -r checksum file version <"$work/candidates"
}

is_configured() { [ "$(dpkg-query -W -f '${db:Status-Status}' quorate 2>/dev/null)" = installed ]; }

is_complete() {
  [ -e "$prefix/lib/systemd/system/quorate.service" ] || return 1
  [ $method = tarball ] || is_configured
}

install_programs() {
  installed=$("$quorate" --version 2>/dev/null | sed -n 's/^quorate \([^+ ]*\).*/\1/p')
  # Builds of different commits can have the same version.
  if [ "$installed" = "$version" ] && [ -z "$upgrade" ] && is_complete; then
    say "Quorate $version is installed already"
    return
  fi
  if [ -n "$installed" ] && [ -z "$upgrade" ]; then
    [ "$installed" = "$version" ] || fail "Quorate $installed is installed, and $from has $version; add --upgrade to replace it"
    [ $method = package ] || fail "$quorate was installed without its units, and may be another build; add --upgrade to replace it"
  fi

  fetch "$file"
  actual=$(sha256sum <"$work/$file" | cut -c1-64)
  [ "$actual" = "$checksum" ] ||
    fail "the checksum of $file is $actual, but SHA256SUMS has $checksum; nothing was changed. Get the release's files again"

  "install_$method"
  say "installed Quorate $version from $file"
  [ -z "$installed" ] || say 'nothing was restarted; restart the members one at a time, and then the nodes'
}

run_apt() { # WORD...
  # Ubuntu's needrestart would restart a member whose program has been replaced. dpkg would ask about containerd's settings.
  env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get -qq -o DPkg::Lock::Timeout=$APT_LOCK_SECONDS \
    -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
}

# apt does not wait for the lock of its lists, which the daily update holds at a first boot.
update_lists() {
  deadline=$(($(date +%s) + APT_LOCK_SECONDS))
  until run_apt update 2>"$work/errors"; do
    if ! grep -q 'Could not get lock' "$work/errors" || [ "$(date +%s)" -ge $deadline ]; then
      cat "$work/errors" >&2
      return 1
    fi
    sleep 1
  done
}

install_package() {
  set -- install --yes --no-remove ${upgrade:+--allow-downgrades}
  # apt finishes an interrupted installation only without this flag.
  ! is_configured || set -- "$@" --reinstall

  run_apt "$@" "$work/$file" 2>/dev/null && return
  # A new machine's lists are empty or stale.
  update_lists && run_apt "$@" "$work/$file" && return
  # A machine without a network may still have all that the package depends on.
  run_apt "$@" --no-install-recommends "$work/$file" || fail "apt could not install $file; fix what it reports, and run this again"
}

install_tarball() {
  tree=$work/quorate-$version
  tar -C "$work" -xzf "$work/$file" || fail "cannot unpack $file; check the free space in ${TMPDIR:-/tmp}"

  # Tried in its final place, since the temporary directory may forbid programs.
  { mkdir -p "$prefix/bin" && cp "$tree/bin/quorate" "$quorate.new"; } || fail "cannot write to $prefix/bin; make it writable, with free space"
  "$quorate.new" --version >/dev/null || fail "the program of $file does not run on this machine; build Quorate from its source here"

  # A program that runs cannot be overwritten, but it can be replaced by a rename.
  (cd "$tree" && find . -type f ! -path ./bin/quorate) | while read -r path; do
    { mkdir -p "$prefix/${path%/*}" && cp "$tree/$path" "$prefix/$path.new" && mv -f "$prefix/$path.new" "$prefix/$path"; } ||
      { rm -f "$prefix/$path.new"; exit 1; }
  done || fail "cannot write below $prefix; make it writable, with free space, and run this again"
  # Last, so that an interrupted installation does not count as complete.
  mv -f "$quorate.new" "$quorate"
  [ ! -d "$root/run/systemd/system" ] || systemctl daemon-reload

  # As on SUSE's default Btrfs layout.
  if mountpoint -q "$prefix" 2>/dev/null; then
    say "warning: $prefix is a separate mount, so systemd may not find the units at boot; copy $prefix/lib/systemd/system/quorate*.service to /etc/systemd/system" >&2
  fi
}

# Only root can read it, and it is never seen half written.
write() { # FILE, with its content on standard input
  mkdir -p "$etc"
  rm -f "$1.new"
  (umask 077 && cat >"$1.new")
  mv -f "$1.new" "$1"
}

# Both print nothing for an empty value. In quotes, YAML does not take a zone such as 1e3 or no for a number or a boolean.
text_setting() { [ -z "$2" ] || printf '%s: "%s"\n' "$1" "$2"; }
list_setting() { [ -z "$2" ] || printf '%s: ["%s"]\n' "$1" "$2" | sed 's/,/", "/g'; }

write_node_settings() { # COMMENT
  # Not checked earlier, since the package brings iproute2, and the release itself has an archive.
  check_address
  check_ports 10250
  for archive in $(echo "$archives" | tr , ' '); do
    [ -f "$archive" ] || fail "--image-archives: there is no file $archive; correct its path, and run this again"
  done

  {
    echo "$1"
    list_setting join "$join"
    # A node cannot change its name, but its host can.
    text_setting name "$member"
    text_setting node-address "$address"
    text_setting zone "$zone"
    list_setting labels "$labels"
    list_setting register-with-taints "$taints"
    text_setting provider-id "$provider_id"
    text_setting cloud-provider "$cloud_provider"
    [ -z "$archives" ] || echo "image-archives: [$archives]"
  } | write "$etc/node.yaml"
}

# Keeps the file's other lines, such as those of a proxy.
write_token() { # TOKEN, or nothing to remove it
  {
    [ ! -e "$etc/node.env" ] || grep -v '^QUORATE_TOKEN=' "$etc/node.env" || :
    [ -z "$1" ] || printf 'QUORATE_TOKEN=%s\n' "$1"
  } | write "$etc/node.env"
}

# The units wait without a limit, for a quorum or a member, so a blocking start could hang without a word.
start() { # start|restart UNIT
  systemctl enable --quiet "$2" || fail "cannot enable $2.service; if it is masked, run \`systemctl unmask $2\`, then run this again"
  systemctl "$1" --no-block "$2"
  say "waiting for $2.service"

  deadline=$(($(date +%s) + timeout))
  until is_active "$2"; do
    if [ "$(date +%s)" -ge $deadline ]; then
      journalctl --unit "$2" --lines 15 --output cat --no-pager >&2 || :
      fail "$2.service is not ready after $timeout s, and keeps trying; see its log above and \`quorate doctor\`, then run this again"
    fi
    sleep 1
  done
}

server_settings() {
  cat <<SETTINGS
# The flags of \`quorate server\`.
name: "$member"
listen: "$host:6443"
listen-peer: "$host:2380"
initial-members: ["$member=$host:2380"]
kubeconfig: $data/kubeconfig
SETTINGS
  text_setting zone "$zone"
  # A node refuses pod ranges of another IP family than its address.
  case $address in *:*) printf '%s\n' 'cluster-cidr: "fd00:10:244::/56"' 'service-cidr: "fd00:10:96::/112"' ;; esac
}

bootstrap() {
  # This only asks the routing table; no packet is sent.
  [ -n "$address" ] || address=$(ip -o route get 192.0.2.1 2>/dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p')
  [ -n "$address" ] || fail 'this machine has no IPv4 default route; give its address by --address'
  check_ports 6443 2380

  host=$address
  case $address in *:*) host="[$address]" ;; esac
  join=$host:6443

  # In this order, because a second run takes server.yaml as the sign that both are written.
  write_node_settings "$WRITTEN_FOR_SERVER"
  server_settings | write "$etc/server.yaml"
}

start_server() {
  [ -e "$etc/server.yaml" ] || bootstrap
  if is_active quorate; then say 'quorate.service runs already'; else start start quorate; fi
  [ -e "$etc/node.yaml" ] || return 0

  token=''
  if [ -e "$data/kubeconfig" ] && ! is_active quorate-node; then
    token=$("$quorate" token create --ttl-hours 1 --kubeconfig "$data/kubeconfig") ||
      fail "cannot create a token for this machine's node; see \`quorate status\`, then run this again"
  fi
  start_node
  [ ! -e "$data/kubeconfig" ] || say "next: sudo kubectl --kubeconfig $data/kubeconfig get nodes"
}

start_node() {
  if is_active quorate-node; then
    # An earlier run may have timed out before the node joined.
    if [ -n "$token" ] && printf 'QUORATE_TOKEN=%s\n' "$token" | grep -qsxFf - "$etc/node.env"; then write_token ''; fi
    say 'quorate-node.service runs already'
    [ -z "$token" ] || say 'the token was not used; to join again, run "systemctl stop quorate-node" and then this command'
    return
  fi

  [ -e "$etc/node.yaml" ] || write_node_settings "# The flags of \`quorate node\`."
  if [ -n "$token" ]; then
    write_token "$token"
    # A node that is still trying to join has the token of the earlier run.
    start restart quorate-node
    write_token ''
  else
    start start quorate-node
  fi
  say 'the node runs'
  [ -z "${HTTPS_PROXY:-}${https_proxy:-}" ] || say "to pull images through your proxy, set HTTPS_PROXY in $etc/node.env, and restart quorate-node"
}

main() {
  # No program that this script runs inherits the token.
  unset token
  token=${QUORATE_TOKEN:-}
  unset QUORATE_TOKEN
  # The tests install below a folder of their own.
  root=${QUORATE_INSTALL_ROOT:-}
  etc=$root/etc/quorate
  data=$root/var/lib/quorate
  WRITTEN_FOR_SERVER="# The flags of \`quorate node\`, for the member on this machine."
  APT_LOCK_SECONDS=300
  export LC_ALL=C PATH="$PATH:$root/usr/sbin:$root/sbin"
  umask 022
  set -f

  parse "$@"
  check_machine
  choose_method
  work=$(mktemp -d)
  trap 'rm -rf "$work" "$quorate.new"' EXIT
  trap 'exit 1' HUP INT TERM
  # apt reads the package as a user of its own.
  chmod 755 "$work"

  [ -z "$role" ] || check_role
  choose_file
  install_programs </dev/null
  if [ -n "$role" ]; then "start_$role" </dev/null; else say 'nothing was started; add the word server or node for that'; fi
}

main "$@"
}
