# What the scripts beside this file share.
SOURCE=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/..

# Cargo.toml is the only place that has the version and the repository's address.
field() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" "$SOURCE/Cargo.toml"; }

# x86_64 or aarch64, from a program's ELF header.
processor_of() {
  case $(od -An -j18 -N1 -tx1 "$1") in
    *3e) echo x86_64 ;;
    *b7) echo aarch64 ;;
    *) echo "$1 is no Linux program for x86_64 or ARM64; to build one: make release" >&2; return 1 ;;
  esac
}

# lay_out PROGRAM ROOT: the files of a package. For a program of another processor, NATIVE names one that writes the manual pages.
lay_out() {
  local program=$1 root=$2 native=${NATIVE:-$1} agent pair
  umask 022
  # One folder for the program and the agents that it looks for beside itself.
  install -D "$program" "$root/usr/lib/kopsrun/kopsrun"
  for agent in "$(dirname "$program")"/kopsrun-agent-*; do
    case ${agent##*/} in *.* | *'*') ;; *) install --target-directory "$root/usr/lib/kopsrun" "$agent" ;; esac
  done
  mkdir -p "$root/usr/bin" "$root/usr/share/man/man1" "$root/usr/share/doc/kopsrun"
  ln -s ../lib/kopsrun/kopsrun "$root/usr/bin/kopsrun"
  HOME=$root/.. "$native" util man --output-dir "$root/usr/share/man/man1"
  gzip -9n "$root"/usr/share/man/man1/*.1
  for pair in bash:bash-completion/completions/kopsrun zsh:zsh/vendor-completions/_kopsrun fish:fish/vendor_completions.d/kopsrun.fish; do
    HOME=$root/.. "$native" util completions "${pair%:*}" | install -D -m 644 /dev/stdin "$root/usr/share/${pair#*:}"
  done
  # The unit is not enabled: it starts when somebody has written its settings and says so.
  install -D -m 644 --target-directory "$root/usr/lib/systemd/system" "$SOURCE/packaging/kopsrun.service"
  install -D -m 644 <(echo 'u kopsrun - "kopsrun" /var/lib/kopsrun') "$root/usr/lib/sysusers.d/kopsrun.conf"
  cp -r "$SOURCE/inventory.example" "$root/usr/share/doc/kopsrun/examples"
  # Help and messages name these pages.
  install -D -m 644 --target-directory "$root/usr/share/doc/kopsrun/docs" "$SOURCE"/docs/*.md
  gzip -9nc "$SOURCE/CHANGELOG.md" >"$root/usr/share/doc/kopsrun/changelog.gz"
}

after_install() { echo 'if command -v systemd-sysusers >/dev/null; then systemd-sysusers kopsrun.conf; fi'; }
