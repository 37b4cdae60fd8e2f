package commands

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// A server needs two settings that Linux keeps for each thread. The threads that the runtime has started before main would
// keep their old values, so one thread changes the settings and then executes the program again.

// timerSlack is how long the kernel may delay this process's timers to coalesce wake-ups. Go's sysmon thread
// wakes every 20 µs during system calls such as fsync, and with the default slack of 50 µs that was a busy
// server's largest single cost. With 1 ms, three servers on two cores use 75 µs of CPU instead of 118 per 4
// KiB write at depth 32, and 330 instead of 560 at depth 1, and latency falls by a third. No timer here needs
// sub-millisecond precision.
const timerSlack = 1_000_000 // ns

// threadsPrepared is set in the environment of the re-executed process, and so prevents an exec loop. Its value is the
// error of becomeIOFlusher, or empty.
const threadsPrepared = "BLOCKREPL_THREADS_PREPARED"

// prepareThreads gives all threads the settings of a server. The server can run despite an error.
func prepareThreads() error {
	if failure, repeated := os.LookupEnv(threadsPrepared); repeated {
		if err := os.Unsetenv(threadsPrepared); err != nil || failure == "" {
			return err
		}
		return errors.New(failure)
	}
	runtime.LockOSThread() // exec keeps the settings of the calling thread
	defer runtime.UnlockOSThread()
	coarsened := coarsenTimers()
	err := becomeIOFlusher()
	lowered := giveUpAmbient(unix.CAP_SYS_RESOURCE)
	if !coarsened && err != nil && !lowered {
		return err // nothing has changed
	}
	variable := threadsPrepared + "="
	if err != nil {
		variable += err.Error()
	}
	return errors.Join(err, execAgain(append(os.Environ(), variable)))
}

// coarsenTimers reports whether it has raised the timer slack. Under systemd, the unit's TimerSlackNSec has done that.
// Errors are ignored, since the slack is only an optimization.
func coarsenTimers() bool {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	return err == nil && slack < timerSlack && unix.Prctl(unix.PR_SET_TIMERSLACK, timerSlack, 0, 0, 0) == nil
}

// becomeIOFlusher tells the kernel that the writes of other programs wait for this thread.
//
// Linux stops all buffered writes while the host has more dirty pages than vm.dirty_ratio allows. A client on the server's own
// host can fill that limit with pages that only the server can clean, and the server would then wait for those same pages. An
// I/O flusher waits only for its own disk, and also gets memory without waiting for the writes of others. The programs that
// the server starts, such as lvm and the hook, inherit that.
func becomeIOFlusher() error {
	if err := unix.Prctl(unix.PR_SET_IO_FLUSHER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("a busy client on this host can stall the server, unless the server starts with CAP_SYS_RESOURCE on Linux 5.8 or later: %w", err)
	}
	return nil
}

// giveUpAmbient reports whether the thread had the capability in its ambient set. Unless the server is root, it then loses
// the capability at its next exec.
func giveUpAmbient(capability uintptr) bool {
	had, err := unix.PrctlRetInt(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_IS_SET, capability, 0, 0)
	return err == nil && had == 1 && unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_LOWER, capability, 0, 0) == nil
}

// execAgain returns only after a failure.
func execAgain(env []string) error {
	if self, err := os.Executable(); err == nil {
		_ = syscall.Exec(self, os.Args, env) // keeps the name that ps and top show
	}
	err := syscall.Exec("/proc/self/exe", os.Args, env) // the executable was replaced or removed
	return fmt.Errorf("execute the program again: %w", err)
}
