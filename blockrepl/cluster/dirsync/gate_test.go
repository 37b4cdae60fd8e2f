package dirsync

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// announce has n store that server s speaks that version of the protocol.
func (n *node) announce(s *node, protocol uint16) {
	entry, _ := n.Metadata().Server(s.id)
	entry.ID = s.id
	entry.Version++
	entry.Wire = protocol
	if err := n.Put(entry.Entry()); err != nil {
		n.w.t.Fatal(err)
	}
	synctest.Wait()
}

// beginUpgrade gives each node a new directory, in which all servers run the previous release.
func (w *world) beginUpgrade() {
	for _, n := range w.nodes {
		n.stop()
		n.files = datadirtest.Files{FS: vfs.NewMem()}
		n.start()
		for _, s := range w.nodes {
			n.announce(s, wire.OldestVersion)
		}
	}
	for _, n := range w.nodes {
		n.connect(true, w.nodes...)
	}
}

func (n *node) wantGate(open bool, when string) {
	n.w.t.Helper()
	time.Sleep(5 * time.Second)
	if got := n.View().Upgraded(); got != open {
		n.w.t.Errorf("%s: the gate of %s is open: %v", when, n.id, got)
	}
}

func TestGateStaysOpenOverARestart(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		w.beginUpgrade()
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		b.announce(b, wire.Version)
		a.wantGate(false, "c is behind")
		c.announce(c, wire.Version)
		a.wantGate(true, "all are upgraded")
		a.stop()
		a.start()
		a.wantGate(true, "a is alone after a restart")
		a.announce(c, wire.OldestVersion)
		a.wantGate(true, "c has gone back")
	})
}

func TestGateOpensOnlyAfterAMajorityHasAnswered(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		w.beginUpgrade()
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		a.connect(false, b, c)
		for _, s := range []*node{b, c} {
			a.announce(s, wire.Version)
			s.announce(s, wire.Version)
			s.announce(s, wire.OldestVersion)
		}
		a.wantGate(false, "a has missed that b and c went back")
		a.connect(true, b, c)
		a.wantGate(false, "a has learned it")
	})
}

// Each file was stored behind an open gate. That of an earlier release must not open this release's gate.
func TestStoredGateIsOpenOnlyForTheReleaseThatStoredIt(t *testing.T) {
	for stored := 2; stored <= format; stored++ {
		d, err := Open(Options{Jobs: jobs.New(nil), Data: fmt.Sprint("testdata/format", stored), Files: datadir.OSFiles{}, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		servers, own := d.Metadata().Servers(), stored == format
		if d.Upgraded() != own || !d.Merged() || len(servers) != 1 || servers[0].IsBehind(directory.Link{}) == own {
			t.Errorf("format %d: the gate is open: %v; merged: %v; servers: %+v", stored, d.Upgraded(), d.Merged(), servers)
		}
	}
}
