//go:build !linux

package phxqueuetest

import "os/exec"

// endWithParent does nothing, because it needs a feature of Linux.
func endWithParent(*exec.Cmd) {}
