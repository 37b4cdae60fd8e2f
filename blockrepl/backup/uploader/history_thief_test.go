package uploader_test

import (
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// historyLock is so short that the retention with which an object was stored lapses several times in a history.
const historyLock = 2 * time.Minute

// fearThief gives the servers add-only keys and object lock. A Pruner with other keys deletes the expired backups.
func (h *archiveHistory) fearThief() {
	h.bucket.Versioned = true
	h.bucket.AddOnly = true
	h.opt.Keep.Elsewhere = true
	h.opt.Lock = objstore.Retention{For: historyLock, Mode: objstore.Compliance}
}

func (h *archiveHistory) storeOf(server int) objstore.Store {
	if h.opt.Lock.For == 0 {
		return h.bucket.At(server)
	}
	return h.bucket.Locking(server).WithRetention(h.opt.Lock)
}

// pruneElsewhere runs a Pruner beside the servers. The other checks find out whether it deletes too much.
func (h *archiveHistory) pruneElsewhere() {
	if !h.opt.Keep.Elsewhere {
		return
	}
	ctx := h.T.Context()
	p := retention.Pruner{Store: h.bucket.Locking(archivetest.OtherKeys), Key: h.opt.Key, Age: h.opt.Keep.Age, Removed: h.opt.Keep.Removed}
	catalog, err := inventory.ReadCatalog(ctx, p.Store, p.Key)
	h.Must(nil, err)
	h.Must(p.PruneShared(ctx))
	for _, r := range p.Prune(ctx, catalog.Entries) {
		if r.Objects > 0 || r.Err != nil {
			h.logf("pruned elsewhere: %+v", r)
		}
		if r.Err != nil && !errors.Is(r.Err, archive.ErrLocked) && !errors.Is(r.Err, retention.ErrSuspect) {
			h.T.Fatalf("FAULT: prune: %v", r.Err)
		}
	}
}

// checkLateBase lets a base (full backup) fall due after a long pause, and has all servers audit it. Without the pause,
// a server's own start or its last base would explain every new base, so none could be taken for a forgery.
func (h *archiveHistory) checkLateBase() {
	time.Sleep(20 * time.Minute) // longer than storeDelayMax and an audit together
	h.write()
	h.changeFaults()
	time.Sleep(time.Duration(h.r.Int64N(int64(2 * time.Minute))))
	if h.r.IntN(2) == 0 {
		h.killOrRestart()
	}
	h.settle(archivetest.Faults{})
}

// checkAfterTheft waits until the servers call the backups locked. Then a thief destroys all that the lock allows, in a
// copy of the bucket. The newest state and the snapshots must be restorable as of the time before.
func (h *archiveHistory) checkAfterTheft() {
	if h.opt.Lock.For == 0 {
		return
	}
	time.Sleep(2*historyLock + time.Second) // only extended retention is left
	h.awaitAll("locked", func(st client.VolumeStatus) bool {
		a := st.Archive
		return a.Has(st.Committed) && (!a.Sends || a.Lock != nil && a.Lock.Problem == "" && a.Lock.Until.Equal(h.opt.Lock.Until(time.Now())))
	})
	newest := record.Seq(h.Vol(h.running()[0]).Archived().Number)
	robbed := h.bucket.Robbed()
	if _, err := inventory.ReadEntry(h.T.Context(), &archive.Archive{Store: robbed, Key: h.opt.Key, Volume: h.uuid}); err == nil {
		h.T.Fatal("FAULT: the thief has left the volume readable")
	}
	before, err := archive.AsOf(robbed, nil, time.Now())
	h.Must(nil, err)
	a := &archive.Archive{Store: before, Key: h.opt.Key, Volume: h.uuid}
	if e, err := inventory.ReadEntry(h.T.Context(), a); err != nil || !e.Described || len(e.Snapshots) != len(h.snapshots) {
		h.fail(a, "the entry before the theft is %+v, %v", e, err)
	}
	if err := h.restore(a, newest); err != nil {
		h.fail(a, "number %d did not survive the thief: %v", newest, err)
	}
	_, losses := h.bucket.Copy()
	for _, s := range h.snapshots {
		if err := h.restoreSnapshot(a, s.Snapshot); err != nil && losses == 0 {
			h.fail(a, "snapshot %s did not survive the thief: %v", s.Name, err)
		}
	}
}
