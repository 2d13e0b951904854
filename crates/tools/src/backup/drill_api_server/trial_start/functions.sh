# Functions for the scripts of a trial start. They run in the temporary etcd's directory, with a network, mounts and processes of their own.
# shellcheck shell=sh disable=SC2154

# The first process. systemd-socket-activate has given it a Unix socket in this directory, which is the only way in.
serve() { # names of the programs
  ip link set lo up || ifconfig lo up || exit 1
  for name; do
    (
      until [ -e "$name.go" ]; do sleep 0.2; done
      sh -e "$name.run" >"$name.log" 2>&1
      echo $? >"$name.ended"
    ) 3>&- &
  done
  LISTEN_PID=$$ PATH=/usr/lib/systemd:/lib/systemd exec systemd-socket-proxyd 127.0.0.1:6443
}

# A link among the copies may lead out of the root, to a file that the cluster uses.
make_room() { # path in the container
  case $(realpath -m "$root${1%/*}")/ in
    "$root"/*) mkdir -p "$root${1%/*}" ;;
    *) echo "$1 lies behind a link that leaves the pod's volumes" && exit 1 ;;
  esac
  [ ! -L "$root$1" ] || rm "$root$1"
}

# Logs and sockets stay behind.
copy_volume() { # path on the host, path in the container
  make_room "$2"
  if [ -f "$1" ]; then cp -pL "$1" "$root$2" && return; fi
  mkdir -p "$root$2"
  [ ! -d "$1" ] || (
    cd "$1" || exit
    find . -maxdepth 5 \( -type d -o -type l -o -type f -size -2048k ! -name '*.log' \) -print0 |
      tar --null --no-recursion -T - -c | tar -x -C "$root$2"
  )
}

place_file() { # new file, path in the container
  make_room "$2"
  rm -rf "${root:?}$2"
  cp "$1" "$root$2"
}

# The mount is seen only here, so the host's file stays as it is.
redirect_kubeconfig() { # path
  [ -f "$root$1" ] || return 0
  copy=$(mktemp ./kubeconfig.XXXXXX)
  sed -e '/^ *tls-server-name:/d' -e 's|^\( *\)server: .*|\1server: https://127.0.0.1:6443\n\1tls-server-name: kubernetes|' "$root$1" >"$copy"
  mount --bind "$copy" "$root$1"
}

# Last, so that nothing is written through these mounts. A distribution's programs may need libraries.
finish_root() { # program
  ln "$1" client:1 "$root/"
  for path in /dev /proc /lib /lib64 /usr/lib; do
    make_room "$path"
    [ ! -d "$path" ] || { mkdir -p "$root$path" && mount --rbind "$path" "$root$path"; }
  done
  mkdir -p "$root/tmp"
}
