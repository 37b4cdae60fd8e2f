package cmdtest

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// Timeout bounds every wait for another process; far more than any needs.
const Timeout = 60 * time.Second

// Child is the program as a process of its own.
type Child struct {
	*exec.Cmd
	Log bytes.Buffer
}

// Start starts a process with env in place of any inherited BLOCKREPL_ variables, and kills it when the test
// ends.
func Start(t *testing.T, env []string, words ...string) *Child {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout) // t.Context is cancelled before cleanups can stop the process gracefully
	c := &Child{Cmd: exec.CommandContext(ctx, words[0], words[1:]...)}
	inherited := slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "BLOCKREPL_") })
	c.Env = append(inherited, env...)
	c.Stderr = &c.Log
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // a test that failed half way leaves nothing behind
		cancel()
		_ = c.Wait()
	})
	return c
}

// Stop sends a signal and returns the exit status.
func (c *Child) Stop(t *testing.T, s os.Signal) int {
	t.Helper()
	if err := c.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
	err := c.Wait()
	if _, ok := errors.AsType[*exec.ExitError](err); err != nil && !ok {
		t.Fatal(err)
	}
	return c.ProcessState.ExitCode()
}

// NotifySocket creates a socket for NOTIFY_SOCKET. next waits for the next message.
func NotifySocket(t *testing.T) (path string, next func() string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return path, func() string {
		t.Helper()
		buf := make([]byte, 4096)
		if err := conn.SetReadDeadline(time.Now().Add(Timeout)); err != nil {
			t.Fatal(err)
		}
		n, err := conn.Read(buf)
		if err != nil {
			t.Fatal(err)
		}
		return string(buf[:n])
	}
}
