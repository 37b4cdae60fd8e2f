package bubble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Snapshots are taken while faults strike. At the end every server that has one must hold the same
// for it, and where a journal still has all records, their result.

// notWithSnapshots lists the faults that schedules with snapshots leave out. Rot in an image is kept as it
// is; the others make fsyncs take time. Old contents are a second writer of a journal, which waits for a
// mutex while pebble ends a WAL: a bubble's time would stand still.
var notWithSnapshots = []string{"image rot", "hang", "pause", "usurp", stranded}

// takeSnapshots takes some until stop is closed. Many are refused: there may be no master.
func (s *schedule) takeSnapshots(stop <-chan struct{}) {
	if !s.snapshots {
		return
	}
	r := s.w.rand('B')
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(r.ExpFloat64() * float64(time.Second))):
		}
		m := s.w.copies()[r.IntN(len(s.w.copies()))]
		if err := m.command("bookmark", client.BookmarkRequest{Name: fmt.Sprintf("b%d", i)}, nil); err == nil {
			s.hit("bookmarks", 1)
		}
	}
}

// mayLoseOldContent reports whether a fault can make a block unreadable just when a snapshot needs its old content: the
// read fails, or the image no longer fits what the data directory knows of it.
func mayLoseOldContent(a action) bool {
	return slices.Contains([]string{"image-error", "image-full", "journal-rot", "old-copy", "data-lost"}, a.with)
}

// readSnapshots notes the content of each, and compares the servers.
func (s *schedule) readSnapshots(mayBeLost bool) {
	w := s.w
	w.past = map[record.Seq][]byte{}
	for _, m := range w.copies() {
		v := m.process().srv.Volume(volumeName)
		for _, b := range v.PointInTime().Snapshots() {
			got, err := readSnapshot(v.PointInTime().LookAt(context.Background(), b.Seq))
			if exLostSnapshot.when(mayBeLost && errors.Is(err, snapshot.ErrLost)) {
				continue
			}
			if err != nil {
				w.errorf("snapshot %s of %s at %d: %v", b.Name, m.name, b.Seq, err)
				continue
			}
			s.hit("snapshots read", 1)
			if first, ok := w.past[b.Seq]; ok && !bytes.Equal(first, got) {
				w.errorf("snapshot %s at %d on %s is not what another server has: %s", b.Name, b.Seq, m.name, differ(got, first))
			}
			w.past[b.Seq] = got
		}
	}
}

func readSnapshot(v *snapshot.View, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer v.Close()
	b := make([]byte, v.Size)
	return b, v.ReadAt(b, 0)
}
