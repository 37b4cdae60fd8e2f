package e2e

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Each server gets its own clocks. Otherwise all would share the host's monotonic and boot-time clocks, even
// across restarts, and no test would catch a server that stores such a time or sends it to a peer.
//
// A time namespace shifts both clocks, so most starts use a new one: the clocks jump by years in either
// direction, as after a reboot. The kernel cannot shift the clocks of a running process.
//
// The wall clock is not among them: CLOCK_REALTIME has no namespace, so to set it is to
// set the whole machine's, under everything else that runs there; and the program is
// static and reads the clock without a system call, so there is no library and no call
// to put something in between. A switch in the program for this test only would be a
// switch too many. Clocks on the wall that jump while a server runs are played against
// whole servers in blockrepl/sim/bubble (its fault "wall").

const (
	clockAhead = 80 * 365 * 24 * time.Hour // the kernel takes up to 146 years in all
	clockSlept = 30 * 24 * time.Hour       // the lead of the boot-time clock over the monotonic one
)

// newClocks reports whether a program can start with shifted clocks. The kernel may lack CONFIG_TIME_NS, or
// enter the namespace only at fork and not at exec.
func newClocks(t *testing.T) bool {
	t.Helper()
	need(t, "unshare")
	const ahead = 1_000_000
	out, err := tryTool("unshare", append(clockArgs(ahead, ahead), "cat", "/proc/uptime")...)
	uptime, _ := strconv.ParseFloat(strings.SplitN(out, " ", 2)[0], 64)
	if err != nil || uptime < ahead {
		t.Logf("no clocks of their own: `unshare --time` does not shift them on this kernel: %v %s", err, out)
		return false
	}
	return true
}

func clockArgs(monotonic, boot int64) []string {
	return []string{"--time", "--monotonic", fmt.Sprint(monotonic), "--boottime", fmt.Sprint(boot)}
}

// clock returns a command prefix that starts a server with random clocks.
func (x *chaos) clock() []string {
	which, part, slept := x.rng.IntN(4), x.rng.Float64(), x.rng.Int64N(int64(clockSlept/time.Second))
	if !x.clocks {
		return nil
	}
	var shift int64 // s
	switch which {
	case 0:
		return nil // this host's
	case 1: // behind: a machine that was booted between now and when this one was
		var now unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
			x.t.Fatal(err)
		}
		shift = -int64(part * float64(now.Sec))
	default:
		shift = int64(part * float64(clockAhead/time.Second))
	}
	x.done["start with other clocks"]++
	return append([]string{"unshare"}, clockArgs(shift, shift+slept)...)
}

// prefix returns the command prefix for a server's next start.
func (x *chaos) prefix(id string) []string { return append(x.n.prefix(id), x.clock()...) }

func (x *chaos) start(s *server) {
	s.prefix = x.prefix(s.id)
	s.start()
}

// clocksShifted looks whether the servers that run have the clocks that were drawn.
func (x *chaos) clocksShifted() {
	x.t.Helper()
	here, err := os.Readlink("/proc/self/ns/time")
	if err != nil && x.clocks {
		x.t.Error(err)
	}
	for _, s := range x.c.servers {
		if !s.running() || !x.clocks {
			continue
		}
		there, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/time", s.cmd.Process.Pid))
		if err != nil {
			x.t.Error(err)
		}
		if drawn := len(s.prefix) > len(x.n.prefix(s.id)); drawn != (there != here) {
			x.t.Errorf("server %s, started by %v, has the clocks %s; this process has %s", s.id, s.prefix, there, here)
		}
	}
}
