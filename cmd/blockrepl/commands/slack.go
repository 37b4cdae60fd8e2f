package commands

import (
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// timerSlack is how long the kernel may delay this process's timers to coalesce wake-ups. Go's sysmon thread
// wakes every 20 µs during system calls such as fsync, and with the default slack of 50 µs that was a busy
// server's largest single cost. With 1 ms, three servers on two cores use 75 µs of CPU instead of 118 per 4
// KiB write at depth 32, and 330 instead of 560 at depth 1, and latency falls by a third. No timer here needs
// sub-millisecond precision.
const timerSlack = 1_000_000 // ns

// slackTried is set in the environment of the re-executed process. It prevents an exec loop if the kernel
// does not preserve the slack.
const slackTried = "BLOCKREPL_SLACK_TRIED"

// coarsenTimers sets the timer slack and re-executes the program, because the threads that the runtime
// started before main keep their initial slack, and changing another thread's requires privileges. Under
// systemd, the unit's TimerSlackNSec makes this unnecessary.
//
// Errors are ignored, since the slack is only an optimization.
func coarsenTimers() {
	tried := os.Getenv(slackTried) != ""
	if err := os.Unsetenv(slackTried); err != nil || tried {
		return
	}
	runtime.LockOSThread() // slack is per thread, and exec keeps the caller's
	defer runtime.UnlockOSThread()
	if slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err != nil || slack >= timerSlack {
		return
	}
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, timerSlack, 0, 0, 0); err != nil {
		return
	}
	env := append(os.Environ(), slackTried+"=1")
	if self, err := os.Executable(); err == nil {
		_ = syscall.Exec(self, os.Args, env) // keeps the name that ps and top show
	}
	_ = syscall.Exec("/proc/self/exe", os.Args, env) // the executable was replaced or removed
}
