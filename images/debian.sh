# Files from Debian's packages, for scripts that make images. They set `work`, a scratch folder, and define `say`.

# The packages a package needs at run time, libraries only, itself first.
closure() {
  apt-cache depends --recurse --no-recommends --no-suggests --no-conflicts --no-breaks --no-replaces --no-enhances "$1" |
    grep -E '^(lib[a-z0-9.+-]+|zlib1g)$' | grep -vE '^(libdebconf|libpam|libperl|libsystemd|libselinux|libgdbm|libdb5|libaudit|libcap|liblocale|libtext)' | sort -u
}

unpack() { # root, packages...
  local root=$1 package; shift
  mkdir -p "$work/debs"
  for package in "$@"; do
    (cd "$work/debs" && apt-get -qq -o APT::Sandbox::User=root download "$package" 2>/dev/null) || { say "package $package cannot be downloaded (run apt-get update?)"; exit 1; }
    dpkg-deb -x "$work"/debs/"${package}"_*.deb "$root"
  done
}
