package nfs

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// logWatcher is called with each line of a log.
type logWatcher func(line []byte)

func (f logWatcher) Write(line []byte) (int, error) {
	f(line)
	return len(line), nil
}

// Bug: after one failed attempt, the clients waited for the whole of nfsd's grace period, and the log did not say why.
func TestRefusedEndOfTheGracePeriodIsReportedAndRepeated(t *testing.T) {
	dir := shareDir(t.TempDir())
	must(t, os.Mkdir(dir.nfsd(), 0o700))
	control := dir.nfsd("v4_end_grace")
	log := slog.New(slog.NewTextHandler(logWatcher(func(line []byte) {
		if bytes.Contains(line, []byte("cannot end the grace period")) {
			must(t, os.WriteFile(control, nil, 0o600))
		}
	}), nil))
	s, err := newServer(log, export.Request{Dir: string(dir)})
	must(t, err)
	defer time.AfterFunc(eventuallyMax, s.stop).Stop()
	sockets, err := os.Create(filepath.Join(string(dir), "tcp"))
	must(t, err)
	defer sockets.Close()
	_, err = sockets.WriteString("0: server client 01 00000000:00000000\n")
	must(t, err)
	s.network = &network{sockets: sockets}
	s.ledger = &ledger{saved: savedState{Clients: []savedClient{{Name: []byte("missing")}}}}
	s.ledger.beginGrace()

	s.runGrace()
	if got, err := os.ReadFile(control); string(got) != "Y\n" {
		t.Errorf("nfsd has got %q, %v; want Y", got, err)
	}
}
