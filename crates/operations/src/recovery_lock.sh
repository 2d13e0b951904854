#!/bin/sh
# Prints the holder of the recovery lock, after replacing it with $NEW if there was none, or $OLD.
set -eu
umask 077
lock=/run/kopsrun-recovery.lock
# The directory is locked meanwhile, because the file comes and goes.
exec 9</run
flock -w 5 9
held=$(cat "$lock" 2>/dev/null || true)
if [ -z "$held" ] || [ "$held" = "$OLD" ]; then
  held=$NEW
  if [ -n "$NEW" ]; then printf %s "$NEW" >"$lock"; else rm -f "$lock"; fi
fi
printf %s "$held"
