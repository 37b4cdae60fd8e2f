package commands

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"golang.org/x/sys/unix"
)

// terminal opens a pseudo-terminal: output to tty can be read from screen.
func terminal(t *testing.T, columns, rows uint16) (screen, tty *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no terminals here: %v", err)
	}
	t.Cleanup(func() { screen.Close() })
	n, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		err = unix.IoctlSetWinsize(int(screen.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: rows, Col: columns})
	}
	if err == nil {
		tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return screen, tty
}

func TestLiveStatusRestoresTheTerminal(t *testing.T) {
	const (
		screenOpen, screenClose = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
		frameBegin, frameEnd    = "\x1b[?2026h\x1b[H", "\x1b[J\x1b[?2026l"
		lineEnd                 = "\x1b[K"
	)
	screen, tty := terminal(t, 80, 24)
	ctx, cancel := context.WithTimeout(t.Context(), cmdtest.Timeout) // ends it, and so the reading
	defer cancel()
	cmd := exec.CommandContext(ctx, "blockrepl", "status", "--watch", "--interval", "100ms", "--admin", adminServer(t, answering(clusterOf(200, true))))
	cmd.Env = append(withoutOwnEnv(os.Environ()), "TERM=xterm")
	cmd.Stdout, cmd.Stderr = tty, tty
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	tty.Close()
	var all bytes.Buffer
	interrupted := false
	for part := make([]byte, 4096); ; {
		n, err := screen.Read(part)
		all.Write(part[:n])
		if err != nil { // EIO once the program has ended
			break
		}
		if !interrupted && strings.Count(all.String(), frameEnd) == 3 {
			interrupted = true
			if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("interrupted it ends with %v", err)
	}
	text := all.String()
	_, after, closed := strings.Cut(text, screenClose)
	if !strings.HasPrefix(text, screenOpen+frameBegin) || !closed || strings.Contains(after, frameBegin) {
		t.Errorf("it does not open and close the screen: %.60q … %.60q", text, after)
	}
	if !strings.Contains(after, "200 of 200 volumes are not healthy") {
		t.Errorf("the last picture does not stay: %q", after)
	}
	_, frame, _ := strings.Cut(text, frameBegin)
	frame, _, _ = strings.Cut(frame, frameEnd)
	lines := strings.Split(frame, "\r\n")
	if len(lines) != 24 {
		t.Errorf("%d lines on a terminal of 24", len(lines))
	}
	for _, line := range lines {
		if n := len([]rune(stripColour(strings.ReplaceAll(line, lineEnd, "")))); n > 80 {
			t.Errorf("%d columns: %q", n, line)
		}
	}
}
