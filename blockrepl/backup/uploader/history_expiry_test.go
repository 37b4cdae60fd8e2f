package uploader_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// modelReader is a restore in another cluster, which reads long after it has pinned its state.
type modelReader struct {
	plan   *restore.Plan
	pin    *archive.Pin
	seq    record.Seq
	losses int // the store's losses when the state was last readable
}

// changeReaders ends the oldest reader, or pins the state that will expire next.
func (h *archiveHistory) changeReaders() {
	if len(h.readers) > 0 && h.r.IntN(3) == 0 {
		h.endReader()
		return
	}
	ctx := h.T.Context()
	a := &archive.Archive{Store: h.bucket.At(archivetest.OtherKeys), Key: h.opt.Key, Volume: h.uuid}
	overview, err := a.Overview(ctx)
	if err != nil || len(overview.Spans) == 0 {
		return
	}
	r := &modelReader{seq: min(overview.Spans[0].First.Seq+2, overview.Spans[0].Last.Seq)}
	if r.plan, err = restore.NewPlan(ctx, a, func(n record.Seq, _ int64) bool { return n <= r.seq }); err != nil || !r.plan.Reaches(r.seq) {
		return
	}
	if r.pin, err = r.plan.Pin(ctx, archive.Pinner{}); err != nil {
		return
	}
	// A pin protects only once the store lists it, and once the deletions that the store has delayed have landed.
	time.Sleep(archivetest.DelayMax)
	_, r.losses = h.bucket.Copy()
	if h.restore(a, r.seq) != nil || h.compare(a, r.plan, r.seq) != nil {
		r.pin.Release()
		return
	}
	h.logf("a reader pins number %d", r.seq)
	h.readers = append(h.readers, r)
}

// endReader lets the oldest reader read, and then finish or die.
func (h *archiveHistory) endReader() {
	r := h.readers[0]
	h.readers = h.readers[1:]
	a := &archive.Archive{Store: h.bucket.At(archivetest.OtherKeys), Key: h.opt.Key, Volume: h.uuid}
	r.plan.Rewind()
	err := h.compare(a, r.plan, r.seq)
	if _, losses := h.bucket.Copy(); err != nil && losses == r.losses {
		h.fail(a, "the pinned number %d cannot be read: %v", r.seq, err)
	}
	oneOf(h.r, r.pin.Release, r.pin.Release, r.pin.Leave)()
}

type modelClone struct {
	name           string
	id             record.VolumeID
	first, content []byte     // before and after its one write
	written        record.Seq // the number of that write, or 0
	announced      bool       // a status has called the content restorable
	removed        time.Time
}

// changeClones makes a clone, writes to one, or removes one.
func (h *archiveHistory) changeClones() {
	if len(h.running()) < len(h.Servers) {
		return
	}
	ctx, op := h.T.Context(), h.Operator(h.r.IntN(3))
	i := slices.IndexFunc(h.clones, func(c *modelClone) bool { return c.removed.IsZero() })
	switch n := h.r.IntN(4); {
	case i < 0:
		c := &modelClone{name: fmt.Sprint("clone", len(h.clones)), content: make([]byte, h.Volume.Size)}
		for _, w := range h.writes {
			copy(c.content[w.off:], w.data)
		}
		c.first = slices.Clone(c.content)
		h.Must(op.Snapshot(ctx, "vol0", client.SnapshotRequest{Name: c.name}))
		r, err := op.Clone(ctx, "vol0", client.CloneRequest{At: c.name, To: c.name}, func(client.WorkStatus) {})
		h.Must(nil, errors.Join(err, c.id.UnmarshalText([]byte(r.UUID))))
		h.Must(op.Snapshot(ctx, "vol0", client.SnapshotRequest{Name: c.name, Remove: true}))
		h.clones = append(h.clones, c)
		h.changed = time.Now()
		h.logf("%s is made", c.name)
	case n == 0:
		h.removeClone(h.clones[i])
	case n == 1 && h.clones[i].written == 0:
		c := h.clones[i]
		h.awaitClone(c, "healthy", func(st client.VolumeStatus) bool { return st.State == client.StateHealthy })
		conn := h.ConnectTo(0, c.name)
		defer conn.Close()
		conn.Write(0, c.content[:copy(c.content, c.name)])
		c.written = h.Servers[0].VolumeByID(c.id).Journal().Last().Seq
		c.announced = false
		h.logf("%s is written at %d", c.name, c.written)
	}
}

func (h *archiveHistory) removeClone(c *modelClone) {
	h.awaitClone(c, "in sync", func(st client.VolumeStatus) bool { return len(st.InSync) == len(h.running()) })
	c.removed = time.Now()
	h.Must(h.Operator(h.running()[0]).Remove(h.T.Context(), c.name, client.RemoveRequest{Disconnect: true, NoMajority: true, AcceptLoss: true}))
	h.logf("%s is removed", c.name)
}

func (h *archiveHistory) awaitClone(c *modelClone, what string, ok func(client.VolumeStatus) bool) {
	h.awaitAll(what+" with "+c.name, func(client.VolumeStatus) bool {
		return !slices.ContainsFunc(h.running(), func(i int) bool {
			v := h.Servers[i].VolumeByID(c.id)
			return v == nil || !ok(servertest.StatusOf(v))
		})
	})
}

// checkClones restores each clone as a disaster would leave it right now.
func (h *archiveHistory) checkClones() {
	for _, c := range h.clones {
		for _, i := range h.running() {
			if v := h.Servers[i].VolumeByID(c.id); v != nil {
				st := v.Archived()
				c.announced = c.announced || st != nil && !st.Unused && st.Has(uint64(c.written))
			}
		}
		store, losses := h.bucket.Copy()
		a := &archive.Archive{Store: store, Key: h.opt.Key, Volume: c.id}
		expired := func(after time.Duration) bool {
			return !c.removed.IsZero() && after > 0 && time.Since(c.removed) >= after
		}
		mayBeGone := expired(h.opt.Keep.Removed) || c.written == 0 && h.opt.Keep.Removed == 0 && expired(h.opt.Keep.Age)
		if err := h.restoreClone(a, c); err != nil && c.announced && losses == 0 && !mayBeGone {
			h.fail(a, "%s was called present: %v", c.name, err)
		}
	}
}

// restoreClone returns why the clone's newest content cannot be restored. Wrong content fails the test.
func (h *archiveHistory) restoreClone(a *archive.Archive, c *modelClone) error {
	ctx := h.T.Context()
	e, err := inventory.ReadEntry(ctx, a)
	if err != nil {
		return err
	}
	plan, err := restore.PlanNewest(ctx, a)
	shared := err != nil && e.SameAs != nil && !e.SameAs.Wrong
	if shared {
		plan, err = restore.PlanShared(ctx, a, e.SameAs.Origin)
	}
	if err != nil {
		return err
	}
	got := make(bytesSink, h.Volume.Size)
	at, err := plan.Restore(ctx, got, func(int) {})
	if shared {
		at.Seq = e.SameAs.Last
		h.logf("%s shares its origin's backup up to %d", c.name, at.Seq)
	}
	switch {
	case err != nil:
		return err
	case at.Seq < c.written && bytes.Equal(got, c.first):
		return errors.New("the archive lacks the write")
	case !bytes.Equal(got, c.content):
		h.fail(a, "%s has another content at number %d; it shares %+v", c.name, at.Seq, e.SameAs)
	}
	return nil
}

// endReadersAndClones runs while the store works. The servers must have mended every clone, whatever the store has lost.
func (h *archiveHistory) endReadersAndClones() {
	for len(h.readers) > 0 {
		h.endReader()
	}
	for _, c := range h.clones {
		a := &archive.Archive{Store: h.bucket.At(archivetest.OtherKeys), Key: h.opt.Key, Volume: c.id}
		if c.removed.IsZero() {
			h.awaitClone(c, "archived", func(st client.VolumeStatus) bool { return st.Archive != nil && st.Archive.HasAll(st.Committed) })
			if err := h.restoreClone(a, c); err != nil {
				h.fail(a, "%s cannot be restored: %v", c.name, err)
			}
			h.removeClone(c)
		}
		for end := time.Now().Add(historyPatience); h.opt.Keep.Removed > 0; time.Sleep(time.Minute) {
			h.pruneElsewhere()
			h.checkClones()
			if _, err := a.Description(h.T.Context()); errors.Is(err, objstore.ErrMissing) {
				break
			}
			if time.Now().After(end) {
				h.fail(a, "the backups of the removed %s never expire", c.name)
			}
		}
	}
}
