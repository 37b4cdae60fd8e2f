package blockrepl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/past"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the record by which a volume goes back to an earlier state, which every server has in its table of
// writers, also one whose image was copied since. Does: writes the old contents as a client would, from whichever
// server can show them, and lets nobody else in. Goes to: a last record, which ends it.
//
// Whoever is master does it: after a crash the next one goes on.

const (
	// rollbackStep is how much is compared and written at once, in bytes, and rollbackWrites how many
	// such writes are under way.
	rollbackStep   = 1 << 20
	rollbackWrites = 8
)

// rollbackIdentity is the name of the client that writes old contents back: this server itself.
const rollbackIdentity = "rollback"

// goesBack says where the volume goes back to; nil: nowhere.
func (v *Volume) goesBack() *writers.Back {
	if b := v.back.Load(); b != nil || v.past == nil {
		return b
	}
	// A server of an earlier version has stored nothing else, or given this one its table.
	if b, goes := v.past.Back(); goes {
		return &writers.Back{Name: b.Name, To: b.Back}
	}
	return nil
}

// GoesBack refuses what cannot be done while the volume goes back to an earlier state.
func (v *Volume) GoesBack() error {
	if v.goesBack() == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %s is going back to an earlier state; try again when it is there: blockrepl status %[2]s", replica.ErrRefused, v.Name())
}

// goingBack is why no client may be let in; nil when it may.
func (v *Volume) goingBack() error {
	b := v.goesBack()
	if b == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %q is going back to an earlier state; what it held before is bookmark %s", ErrAborted, v.Name(), b.Name)
}

// goBack is for the sweep: it sends clients away, and does the master's part. It ends with the work,
// or when the volume stops, which closes its connection.
func (v *Volume) goBack() {
	b := v.goesBack()
	if b == nil {
		v.astray.Store(nil)
		return
	}
	for _, c := range v.clients.list() {
		if !c.info.rollback {
			c.cutOff("the volume is going back to an earlier state")
		}
	}
	if v.lease.Load() == 0 { // not the master, or not yet
		v.astray.Store(nil)
		return
	}
	lost, err := v.writeOld(b)
	v.astray.Store(lost)
	if err != nil && !errors.Is(err, errElsewhere) {
		v.say(slog.LevelWarn, "rollback is interrupted; the master tries again", "bookmark", b.Name, "err", err)
	}
}

// errElsewhere ends a way back in whose place people want another one.
var errElsewhere = errors.New("the volume goes back to another state")

// Astray is why a volume that goes back to an earlier state gets no further.
type Astray struct {
	To     uint64   // the number of that state
	Undo   string   // the bookmark of the state before; "": no server that answers can show it
	Others bool     // they can show other bookmarks
	Silent []string // servers that do not answer, and may have what is missing
}

// writeOld writes what the volume held. Where no server can show that now, lost says what can be done.
func (v *Volume) writeOld(b *writers.Back) (lost *Astray, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	v.wg.Go(func() { // ends with this call, or has it end when the volume stops
		select {
		case <-v.sweepEnd:
			cancel()
		case <-ctx.Done():
		}
	})
	there, lost, err := v.wayBack(ctx, b)
	if err != nil {
		return lost, err
	}
	defer there.Close()
	old := there.former()
	conn, err := v.Connect(ctx, ClientInfo{Addr: ownAddr, Identity: rollbackIdentity, Takeover: true, rollback: true})
	if err != nil {
		return nil, err
	}
	w := &oldWriter{ctx: ctx, conn: conn, old: old, v: v, back: b, room: make(chan struct{}, rollbackWrites)}
	// The first write takes the volume from whoever had it. What that one wrote until then, the second
	// pass finds.
	for w.first = true; w.first || w.wrote && err == nil; w.first = false {
		err = w.pass()
	}
	if err = errors.Join(err, conn.Close()); err != nil {
		return nil, err
	}
	if err := v.bookmark(ctx, b.End()); err != nil {
		return nil, err
	}
	v.tellLater(&replica.Note{Text: "volume went back to a bookmark", Args: []any{"bookmark", old.name, "seq", uint64(old.seq), "before", b.Name}})
	return nil, nil
}

// wayBack finds a server that can show what the volume goes back to, this one if it can.
func (v *Volume) wayBack(ctx context.Context, b *writers.Back) (*LookBack, *Astray, error) {
	to := client.Moment{Seq: uint64(b.To)}
	list, _ := v.BookmarksAt(ctx, to)
	lost := &Astray{To: to.Seq, Silent: slices.Sorted(maps.Keys(list.Silent))}
	for i := range list.Bookmarks {
		if name := list.Bookmarks[i].Name; name == b.Undo() {
			lost.Undo = name
		} else if name != b.Name {
			lost.Others = true
		}
	}
	if m := list.Moment; m != nil {
		list.Bookmarks = append(list.Bookmarks, *m)
	}
	i := slices.IndexFunc(list.Bookmarks, func(b client.Bookmark) bool { return b.Seq == to.Seq })
	if i < 0 {
		return nil, lost, fmt.Errorf("%w: no server that answers can show number %d", past.ErrGone, b.To)
	}
	l, err := v.lookBack(ctx, list.Bookmarks[i])
	return l, nil, err // it is tried again
}

// oldWriter writes what differs from a former content.
type oldWriter struct {
	ctx  context.Context // of the one writeOld
	v    *Volume
	back *writers.Back
	conn *Conn
	old  *former
	room chan struct{} // has one for each write under way

	mu    sync.Mutex
	err   error // the first of a write
	wrote bool  // something in this pass, so that there must be another one
	first bool  // it is the first pass
}

// pass goes once over all that has changed.
func (w *oldWriter) pass() error {
	total := int64(0)
	for x, err := range w.old.changed(w.ctx, w.v) {
		if err != nil {
			return err
		}
		total += x.Len()
	}
	work := w.v.works.Begin("rollback", total)
	defer work.End()
	w.wrote = false
	done, err := int64(0), error(nil)
	for x, failed := range w.old.changed(w.ctx, w.v) {
		if err = cmp.Or(err, failed); err != nil {
			break
		}
		for x.Lo < x.Hi && err == nil {
			if now := w.v.goesBack(); now == nil || *now != *w.back {
				err = errElsewhere
				break
			}
			var n int64
			if n, err = w.write(x); err == nil {
				x.Lo, done = x.Lo+n, done+n
				work.Reach(done)
			}
		}
	}
	for range cap(w.room) { // until none is under way
		w.room <- struct{}{}
	}
	for range cap(w.room) {
		<-w.room
	}
	return errors.Join(err, w.err)
}

// write writes the beginning of x, where it differs, and gives its length.
func (w *oldWriter) write(x record.Extent) (int64, error) {
	n, err := w.old.zeroes(w.ctx, x.Lo, x.Hi)
	if err != nil {
		return 0, err
	}
	if n > rollbackStep {
		if hole, err := w.v.img.IsHole(x.Lo, n); hole || err != nil {
			return n, err
		}
		w.submit(&Write{Kind: OpTrim, Off: x.Lo, Len: n})
		return n, nil
	}
	n = min(x.Len(), rollbackStep)
	old, now := w.conn.Alloc(int(n)), make([]byte, n)
	if err := w.old.read(w.ctx, old, x.Lo); err != nil {
		return 0, err
	}
	if err := w.conn.ReadAt(w.ctx, now, x.Lo); err != nil {
		return 0, err
	}
	if bytes.Equal(old, now) {
		w.conn.Free(old)
		return n, nil
	}
	w.submit(&Write{Kind: OpWrite, Off: x.Lo, Len: n, Data: old})
	return n, nil
}

func (w *oldWriter) submit(op *Write) {
	w.room <- struct{}{}
	op.Done = func(err error) {
		w.mu.Lock()
		if w.err == nil {
			w.err = err
		}
		w.wrote = w.wrote || w.first || op.Kind == OpWrite // not every image has holes to be seen
		w.mu.Unlock()
		<-w.room
	}
	w.conn.Submit(w.ctx, op)
}
