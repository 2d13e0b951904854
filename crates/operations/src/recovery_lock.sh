#!/bin/sh
# Prints the holder of the recovery lock, after replacing it with $NEW if there was none, or $OLD.
set -eu
umask 077
lock=/run/kopsrun-recovery.lock
exec 9>>"$lock"
flock -w 5 9
held=$(cat "$lock")
if [ -z "$held" ] || [ "$held" = "$OLD" ]; then
  printf %s "$NEW" >"$lock"
fi
cat "$lock"
