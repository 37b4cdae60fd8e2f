package commands

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"golang.org/x/sys/unix"
)

func TestServerSetsTimerSlack(t *testing.T) {
	dir := t.TempDir()
	notify, next := cmdtest.NotifySocket(t)
	s := cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, "blockrepl", "serve", "--cluster", "lab", "--id", "a",
		"--data", filepath.Join(dir, "data"), "--nbd", "unix:"+filepath.Join(dir, "nbd.sock"), "--peers", "127.0.0.1:0",
		"--admin", "unix:"+filepath.Join(dir, "admin.sock"), "--volume", "vol0 size=64MiB")
	if got := next(); got != "READY=1" {
		t.Fatalf("first message %q, want READY=1; log: %s", got, s.Log.String())
	}
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", s.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	// All of them, the runtime's monitor too, which is older than main.
	for _, th := range threads {
		slack, err := os.ReadFile(filepath.Join("/proc", th.Name(), "timerslack_ns"))
		if os.IsPermission(err) || os.IsNotExist(err) || errors.Is(err, syscall.ESRCH) {
			continue // only root may look; a thread may have ended
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimSpace(string(slack)); got != fmt.Sprint(timerSlack) {
			t.Errorf("thread %s: slack %s ns, want %d", th.Name(), got, timerSlack)
		}
	}
	env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", s.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	mine, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	if mine < timerSlack && !strings.Contains(string(env), threadsPrepared+"=") { // a child inherits it
		t.Error("the process did not start again")
	}
	if code := s.Stop(t, syscall.SIGTERM); code != 0 {
		t.Errorf("SIGTERM: exit %d; log: %s", code, s.Log.String())
	}
}
