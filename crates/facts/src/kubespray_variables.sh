#!/bin/sh
# kubespray_variables.sh CHECKOUT >kubespray_variables.txt: the names of kubespray's variables that change a cluster.
# Left out are those for its own work: downloads, drains, upgrades and removals, and what stays on the controller.
set -eu
export LC_ALL=C
cd "$1"
echo '# Written by kubespray_variables.sh.'
{
  find roles -path '*/defaults/*' -type f | grep -vE '^roles/(reset|remove|upgrade|recover|adduser|bastion|win_nodes)' | sort | xargs awk 1
  # The sample has many only as comments, and their values are examples.
  find inventory/sample/group_vars -type f | sort | xargs sed -E 's/^# ?([a-z0-9_]+):.*/\1: example/'
} | awk '/^[a-z][a-z0-9]*_[a-z0-9_]+:/ && !seen[$1]++ {
  print substr($1, 1, length($1) - 1) (tolower($2) ~ /^(false|"false"|no|\[\]|\{\}|""|\047\047)$/ ? " off" : "") }' |
  grep -vE '^(ansible|download|drain|upgrade|retry|unsafe|artifacts|credentials|local_release|allow_unsupported)_|_(checksums?|download_url|localhost_dir)( |$)' | sort
