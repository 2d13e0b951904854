# Which package source of this host offers each of $packages (NAME=VERSION) now? Prints "NAME FILE KEY...". Changes nothing.
# The host's own lists may be years old, and a source may have been shut down since.
# shellcheck shell=sh disable=SC2154,SC2086
export LC_ALL=C
if [ ! -e /etc/debian_version ]; then
  for package in $packages; do
    id=$(dnf -qy repoquery --setopt='disable_excludes=all,*' --qf '%{repoid}\n' "${package%%=*}-${package#*=}" | head -n 1)
    file=$(grep -lxF "[$id]" /etc/yum.repos.d/*.repo) && echo "${package%%=*}" $file "$(grep -o 'file:///[^ ]*' $file | cut -c 8- | xargs)"
  done
  exit 0
fi
lists=$(mktemp -d)
trap 'rm -rf "$lists"' EXIT
chmod 755 "$lists"
for file in /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources; do
  case ${file##*/} in debian* | ubuntu*) continue ;; esac
  grep -qs '^[^#]*https\?://' "$file" || continue
  set -- -o "Dir::Etc::SourceList=$file" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=
  timeout 30 apt-get "$@" -o Acquire::Retries=0 -qq update >&2
  # Without signed-by, apt-key has stored the key.
  keys=$(sed -n 's/^[^#]*signed-by[=:] *\(\/[^] ]*\).*/\1/Ip' "$file" | xargs)
  grep -qi '^[^#]*signed-by' "$file" || keys=$(find /etc/apt/trusted.gpg* -type f ! -name 'debian-*' ! -name 'ubuntu-*' ! -name '*~' -printf '%p ')
  for package in $packages; do
    ! apt-cache "$@" madison "${package%%=*}" | grep -qF " ${package#*=} |" || echo "${package%%=*} $file $keys"
  done
done
exit 0
