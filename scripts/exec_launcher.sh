# Lets one line in package.json serve both sh and cmd.exe:
#
#   node BUILD ; . scripts/exec_launcher.sh && node LAUNCHER
#
# sh must replace itself with the launcher, or npm's signals would not reach the server. cmd.exe has no `exec`. It never
# reads this file, because it takes the semicolon and the next two words for arguments of BUILD.
build_status=$?
node() { exec "$@"; }
return $build_status
