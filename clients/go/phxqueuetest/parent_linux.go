package phxqueuetest

import (
	"os/exec"
	"syscall"
)

// endWithParent keeps the server from outliving a test that is killed or times out.
func endWithParent(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM} }
