package relocate_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

const chunkBytes = 64 << 10

// lab is a cluster in a synctest bubble, whose server a has disks.
type lab struct{ *servertest.Cluster }

func chunk(b byte) []byte { return bytes.Repeat([]byte{b}, chunkBytes) }

func (l lab) volume(name string) *volume.Volume { return l.Servers[0].Volume(name) }
func (l lab) diskOf(name string) string         { return l.Servers[0].Disks().Of(l.volume(name).Path()) }

func (l lab) await(what string, ok func() bool) {
	l.T.Helper()
	for end := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			l.T.Fatalf("never: %s", what)
		}
	}
}

// create makes the volume v. Its first chunk holds 2, and 1 in the snapshot "first".
func (l lab) create(servers ...string) *servertest.Conn {
	l.T.Helper()
	l.Must(l.Operator(0).Create(l.T.Context(), "v", client.CreateRequest{SizeBytes: 4 * chunkBytes, Servers: servers}))
	c := l.ConnectTo(0, "v")
	c.Write(0, chunk(1))
	l.Must(l.Operator(0).Snapshot(l.T.Context(), "v", client.SnapshotRequest{Name: "first"}))
	c.Write(0, chunk(2))
	c.WantRead(0, chunk(2))
	l.Must(nil, l.volume("v").Checkpoint())
	return c
}

func (l lab) drain(disk string, on bool) {
	l.T.Helper()
	l.Must(l.Operator(0).DrainDisk(l.T.Context(), client.DiskDrainRequest{Server: "a", Disk: disk, Undo: !on}))
}

// settled reports whether no move is left on a SERVER/DISK, or anywhere.
func (l lab) settled(from string) bool {
	r, err := l.Operator(0).CopyMoves(l.T.Context(), from)
	return err == nil && len(r.Moves)+len(r.Silent) == 0
}

func (l lab) view(name, snapshotName string) *snapshot.View {
	l.T.Helper()
	store := l.volume(name).SnapshotStore
	for _, b := range store.Snapshots() {
		if b.Name == snapshotName && !b.Damaged {
			view, err := store.LookAt(b, b.Seq)
			l.Must(nil, err)
			return view
		}
	}
	l.T.Fatalf("%s@%s is not among %+v", name, snapshotName, store.Snapshots())
	return nil
}

func wantView(t *testing.T, view *snapshot.View, want byte) {
	t.Helper()
	got := make([]byte, chunkBytes)
	if err := view.ReadAt(got, 0); err != nil || !bytes.Equal(got, chunk(want)) {
		t.Fatalf("the snapshot holds %x…, want %x: %v", got[:4], want, err)
	}
}

// wantWhole checks the first chunk of a's copy: its content now and in the snapshots "first" and "second", its checksums,
// and that the record of changes has it.
func (l lab) wantWhole(name string, now byte, snapshots ...byte) {
	l.T.Helper()
	l.await(name+" is healthy", func() bool {
		return l.volume(name) != nil && servertest.StatusOf(l.volume(name)).State == client.StateHealthy
	})
	c := l.ConnectTo(0, name)
	defer c.Close()
	c.WantRead(0, chunk(now))
	v := l.volume(name)
	if list, err := v.Image.Sums(nil, 0, chunkBytes); err != nil || slices.Contains(list, sums.None) {
		l.T.Fatalf("%s has the checksums %x: %v", name, list, err)
	}
	for i, want := range snapshots {
		view := l.view(name, []string{"first", "second"}[i])
		wantView(l.T, view, want)
		view.Close()
		changed, err := v.ChangesSince(epochs.At(volume.Tailed{Volume: v}.Epochs(), view.Seq))
		l.Must(nil, err)
		if n, err := changed.Bytes(chunkBytes); n != chunkBytes {
			l.T.Errorf("the record of changes of %s has %d bytes: %v", name, n, err)
		}
		changed.Close()
	}
}

// awaitOnly waits until all of a's copy is on one disk, and nothing of it in another store.
func (l lab) awaitOnly(name, disk string) {
	l.T.Helper()
	l.await(name+" is only on "+disk, func() bool {
		v := l.volume(name)
		for _, st := range l.Servers[0].Host().Stores.All() {
			old, _ := st.Snapshots.Has(datadir.SnapshotLogID(v.UUID()))
			records, _ := st.Journal.Has(v.UUID())
			if st.IsData() {
				anchor, err := st.Journal.Log(v.UUID())
				records = err != nil || anchor.Bytes() > 0
			}
			if st.Disk != disk && (old || records) {
				return false
			}
		}
		return v.Store().Disk == disk && l.diskOf(name) == disk
	})
}
