package daemon

import (
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/nbd"
)

// snapshot takes vol0@nightly, in place of an earlier snapshot of that name if again is set.
func (h vmHost) snapshot(again bool) {
	h.t.Helper()
	admin := servertest.APIOf(h.server).Client()
	if again {
		if _, err := admin.DeleteSnapshot(h.t.Context(), "vol0", "nightly", client.ChangeFlags{}); err != nil {
			h.t.Fatal(err)
		}
	}
	if _, err := admin.Snapshot(h.t.Context(), "vol0", client.SnapshotRequest{Name: "nightly"}); err != nil {
		h.t.Fatal(err)
	}
}

// Bug: a QEMU that reconnected read on in the next snapshot of the name.
func TestProcessNeverReachesTheNextSnapshotOfItsName(t *testing.T) {
	h := startVMHost(t)
	h.snapshot(false)
	const export = "vol0?at=nightly&reconnects"
	qemu := h.newProcess()
	for range 2 {
		if _, err := h.connect(qemu, export); err != nil {
			t.Fatal(err)
		}
	}
	h.snapshot(true)
	if _, err := h.connect(qemu, export); !errors.Is(err, nbd.ErrNotPermitted) {
		t.Errorf("the process of the old snapshot: got %v, want a refusal", err)
	}
	if _, err := h.connect(h.newProcess(), export); err != nil {
		t.Errorf("a new process: %v", err)
	}
}

// Bug: a client.Disk that reconnected read on in the next snapshot of the name.
func TestDiskNeverReachesTheNextSnapshotOfItsName(t *testing.T) {
	h := startVMHost(t)
	server, err := nbd.NewServer(nbd.Options{Exports: h.exports, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := client.Addr(ln.Addr().String())
	h.config().NBD = []client.Addr{addr} // or the disk would learn the default address, and try that too
	go server.Serve(t.Context(), ln)
	h.snapshot(false)
	log := make(logLines, 100)
	open := client.Opener{At: "nightly", Log: slog.New(slog.NewTextHandler(log, nil))}
	disk, err := open.Open(t.Context(), "vol0", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	<-log // "volume is attached". A read would fail only after ten seconds of refusals
	h.snapshot(true)
	for _, s := range h.admission.list() {
		s.client.Abort(errors.New("the network failed"))
	}
	for line := <-log; !strings.Contains(line, "means number"); line = <-log {
		if strings.Contains(line, "volume is attached") {
			t.Fatal("the disk has opened the new snapshot")
		}
	}
}

// logLines passes on the lines of a log, and drops those for which it has no room.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}
