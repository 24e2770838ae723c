#!/bin/sh
# Removes the logs of all servers of this repository. Refuses while one of them runs.
exec sh "$(dirname "$0")/../scripts/clear_folder.sh" log
