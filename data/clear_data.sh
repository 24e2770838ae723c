#!/bin/sh
# Removes the data of all servers of this repository, with every item in their queues. Refuses while one of them runs.
exec sh "$(dirname "$0")/../scripts/clear_folder.sh" data
