#!/bin/sh
# Usage: backup.sh FOLDER KEEP. Writes a backup, verifies it, and only then deletes all but the newest KEEP.
set -eu

mkdir -p "$1"
cd "$1"
# A run that failed or was killed has left these.
rm -f ./*.unverified ./*.unverified.*.partial
time=$(date -u +%Y%m%dT%H%M%SZ)
phxqueue backup create "$time.unverified"
phxqueue backup verify "$time.unverified"
mv "$time.unverified" "$time.backup"
sync .
printf '%s\n' [0-9]*T[0-9]*Z.backup | sort -r | tail -n "+$(($2 + 1))" | xargs -r rm -v
