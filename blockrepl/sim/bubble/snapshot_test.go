package bubble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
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

// askedSnapshot is a snapshot, and the time at which its command began.
type askedSnapshot struct {
	name string
	at   time.Time
}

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
		s.op.endConsents()
		b := askedSnapshot{fmt.Sprintf("b%d", i), time.Now()}
		if err := m.command("bookmark", client.SnapshotRequest{Name: b.name}, nil); err == nil {
			s.taken = append(s.taken, b)
			s.hit("bookmarks", 1)
		}
	}
}

// mayLoseOldContent reports whether a fault can make a block unreadable just when a snapshot needs its old content: the
// read fails, or the image no longer fits what the data directory knows of it.
func mayLoseOldContent(a action) bool {
	return slices.Contains([]string{"image-error", "image-full", "journal-rot", "old-copy", "data-lost"}, a.with)
}

// readSnapshots is the oracle for named snapshots: in the end every copy has every snapshot whole, with the same content.
// It leaves out only the snapshots whose loss the operator has accepted with a flag. It notes the contents.
func (s *schedule) readSnapshots(struck bool) {
	w := s.w
	w.past = map[record.Seq][]byte{}
	lacking := s.lackingSnapshot()
	if lacking != "" && !struck {
		w.errorf("no fault has destroyed data, but %s", lacking)
	}
	if lacking != "" && !w.eventually(healthyMax, func() bool { // a copy fetches the blocks that a read has found damaged
		lacking = s.lackingSnapshot()
		return lacking == ""
	}) {
		w.errorf("a named snapshot is lost: %s", lacking)
	}
}

// lackingSnapshot describes a snapshot that a copy lacks in whole or in part, or returns "". Wrong content is an error at
// once.
func (s *schedule) lackingSnapshot() (lacking string) {
	w := s.w
	for _, m := range w.copies() {
		past := m.process().srv.Volume(volumeName).PointInTime()
		list := past.Snapshots()
		for _, b := range s.taken {
			if !slices.ContainsFunc(list, func(o snapshot.Snapshot) bool { return o.Name == b.name }) && !s.op.gaveUp(b) {
				lacking = fmt.Sprintf("%s lacks snapshot %s", m.name, b.name)
			}
		}
		for _, b := range list {
			got, err := readSnapshot(past.LookAt(context.Background(), b.Seq))
			if err != nil {
				if lacking = fmt.Sprintf("%s cannot read snapshot %s at %d: %v", m.name, b.Name, b.Seq, err); !errors.Is(err, snapshot.ErrLost) {
					w.errorf("%s", lacking)
				}
				continue
			}
			s.hit("snapshots read", 1)
			if first, ok := w.past[b.Seq]; ok && !bytes.Equal(first, got) {
				w.errorf("snapshot %s at %d on %s is not what another server has: %s", b.Name, b.Seq, m.name, differ(got, first))
			}
			w.past[b.Seq] = got
		}
	}
	return lacking
}

func readSnapshot(v *snapshot.View, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer v.Close()
	b := make([]byte, v.Size)
	return b, v.ReadAt(b, 0)
}

// The server has no peer that could repair its snapshot.
func TestReflinkedOldContentsOutliveAPowerCutAtAnyCall(t *testing.T) {
	for calls, struck := 0, true; struck && !t.Failed(); calls++ {
		for _, keep := range []int{0, 50} {
			inBubble(t, seedOf(), 1, func(w *world) { struck = w.cutWhileReflinking(calls, keep) })
		}
	}
}

// cutWhileReflinking overwrites the blocks of a snapshot, cuts the power after so many calls of the journal, and checks
// the snapshot. If there are fewer calls, it cuts after the next checkpoint, and returns false.
func (w *world) cutWhileReflinking(calls, keep int) (struck bool) {
	const writes, length = 3, 16 // sectors
	w.large, w.reflinks, w.dense = 300, new(reflinkCount), true
	w.bootAll()
	w.awaitHealthy()
	m, cl := w.machines[0], w.client(0, "db1")
	cl.moveTo(m)
	cl.must(0, writes*length)
	w.order(m, "bookmark", client.SnapshotRequest{Name: "s"}, nil)
	content := func() []byte {
		past := m.process().srv.Volume(volumeName).PointInTime()
		b, err := readSnapshot(past.LookAt(context.Background(), past.Snapshots()[0].Seq))
		if err != nil {
			w.fatalf("cut after %d calls: %v", calls, err)
		}
		return b
	}
	want, p := content(), m.process()
	p.disk.arm(&fault{place: "journal", after: calls, do: func() { p.die(keep, true) }})
	for i := 0; i < writes && !p.dead(); i++ {
		cl.begin(i*length, length)
		time.Sleep(time.Second)
	}
	time.Sleep(10 * time.Second)
	struck = p.dead()
	if got := w.reflinks.oldContents.Load(); !struck && got != writes {
		w.errorf("got %d reflinks of old contents, want %d", got, writes)
	}
	m.crash(keep)
	cl.leave(false)
	w.bootAll()
	w.awaitHealthy()
	if got := content(); !bytes.Equal(got, want) {
		w.errorf("cut after %d calls: the snapshot has changed: %s", calls, differ(got, want))
	}
	return struck
}
