package stores

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

func TestScratchFileOutlivesADrainButNotItsDisk(t *testing.T) {
	st := &Store{ID: "1", Layout: Layout{SnapshotDir: t.TempDir()}, gate: disks.NewGate(), scratchGate: disks.NewGate()}
	f, err := st.Scratch()
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	st.gate.Shut(errDrained)
	set := &Set{slots: map[string]*slot{st.ID: {store: st, detached: true}}}
	got := make([]byte, 3)
	for _, want := range []error{nil, errStopped} {
		truncated := f.Truncate(3)
		_, written := f.WriteAt([]byte("ab"), 0)
		_, read := f.ReadAt(got, 0)
		if !errors.Is(truncated, want) || !errors.Is(written, want) || !errors.Is(read, want) || string(got) != "ab\x00" {
			t.Errorf("got %q and the errors %v, %v, %v; want %v", got, truncated, written, read, want)
		}
		set.Detach(st.ID, errStopped)
	}
}
