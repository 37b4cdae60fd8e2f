package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// fdStore plays the file descriptor store of systemd. `make units` uses the real one.
type fdStore struct {
	path string

	mu    sync.Mutex
	files []*os.File
	stale bool // it ignores removals, as if the server had crashed before sending them
}

func newFDStore(t *testing.T) *fdStore {
	s := &fdStore{path: filepath.Join(t.TempDir(), "notify")}
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: s.path})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { conn.Close(); wg.Wait() })
	wg.Go(func() {
		for text, oob := make([]byte, 256), make([]byte, 256); ; {
			n, k, _, _, err := conn.ReadMsgUnix(text, oob)
			if err != nil {
				return
			}
			var fds []int
			if list, _ := syscall.ParseSocketControlMessage(oob[:k]); len(list) > 0 {
				fds, _ = syscall.ParseUnixRights(&list[0])
			}
			s.receive(string(text[:n]), fds)
		}
	})
	return s
}

func (s *fdStore) receive(text string, fds []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch verb, name, _ := strings.Cut(text, "\nFDNAME="); verb {
	case "FDSTORE=1":
		s.files = append(s.files, os.NewFile(uintptr(fds[0]), name))
	case "FDSTOREREMOVE=1":
		s.files = slices.DeleteFunc(s.files, func(f *os.File) bool { return !s.stale && f.Name() == name && f.Close() == nil })
	case "BARRIER=1":
		syscall.Close(fds[0])
	}
}

func (s *fdStore) setStale(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stale = on
}

// passTo makes cmd start as under systemd.
func (s *fdStore) passTo(cmd *exec.Cmd) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var names []string
	for _, f := range s.files {
		names, cmd.ExtraFiles = append(names, f.Name()), append(cmd.ExtraFiles, f)
	}
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+s.path, "FDSTORE=16", fmt.Sprint("LISTEN_FDS=", len(names)), "LISTEN_FDNAMES="+strings.Join(names, ":"))
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", `LISTEN_PID=$$ exec "$@"`, "sh"}, cmd.Args...)
}

// restartWithStore restarts a server as systemd does.
func (c *cluster) restartWithStore(s *server) {
	if s.store == nil {
		s.store = newFDStore(c.t)
	}
	s.stop(syscall.SIGTERM)
	s.start()
	c.awaitDoor(s)
}

func TestClientThatNeverReconnectsSurvivesRestartsOfItsServer(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}, onDegraded: "majority"})
	rng := newRand(t)
	h := newHistory(rng, 256)
	for _, s := range []*server{c.doors[0], c.server("a")} {
		c.restartWithStore(s)
		l := startLoad(t, h, rng, plainLoad, s)
		for range 2 {
			l.awaitWrites(c, 100, soon)
			c.awaitHealthy()
			wantExit(t, cli(t, "check", "--restart", "--config", s.conf), 0)
			c.restartWithStore(s)
		}
		l.awaitWrites(c, 100, soon)
		l.stop()
	}
	if err := h.readAll(c.doors[0], "readonly"); err != nil {
		t.Error(err)
	}
	c.doors[0].stop(syscall.SIGTERM)
	c.finish()
}

func TestKeptClientIsDisconnectedIfResumingIsUnsafe(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}})
	d := c.doors[0]
	c.restartWithStore(d)

	taken := mustDial(t, d, "client=vm1")
	taken.put(t, 0, "first")
	d.stop(syscall.SIGTERM)
	if _, err := taken.Send(writeRequest(0, "stale")); err != nil {
		t.Fatal(err)
	}
	rival := mustDial(t, c.server("a"), "client=vm1")
	rival.put(t, 0, "newer")
	d.start()
	taken.expectClosed(t)
	rival.expect(t, 0, "newer")

	// After a crash nobody knows how much of the stream was read.
	c.awaitDoor(d)
	crashed := mustDial(t, d, "readonly")
	d.store.setStale(true)
	c.restartWithStore(d)
	crashed.expect(t, 0, "newer")
	d.kill()
	d.store.setStale(false)
	d.start()
	crashed.expectClosed(t)
}
