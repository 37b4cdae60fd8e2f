package uploader_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

var cloneLock = objstore.Retention{For: 4 * time.Minute, Mode: objstore.Compliance}

func lockedOptions() (*archivetest.Bucket, uploader.Options) {
	bucket := &archivetest.Bucket{Versioned: true, Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	return bucket, uploader.Options{Store: bucket.Locking(0).WithRetention(cloneLock), Lock: cloneLock, Bases: time.Minute}
}

// leaveMonday removes the snapshot of cloneTwin, and gives vol0 later bases, so that only the clone needs the state.
func leaveMonday(c *servertest.Cluster) {
	c.Must(c.Operator(0).Snapshot(c.T.Context(), "vol0", client.SnapshotRequest{Name: "monday", Remove: true}))
	conn := c.Connect(0, "db")
	defer conn.Close()
	for range 3 {
		conn.Write(0, []byte("tuesday"))
		time.Sleep(2 * time.Minute) // virtual time, for the next base
	}
}

// wantTwinAfterTheft stops all extensions, has the bucket robbed just before until, and restores the clone e as of now.
func wantTwinAfterTheft(c *servertest.Cluster, bucket *archivetest.Bucket, e *inventory.Entry, until time.Time) *restore.Plan {
	c.T.Helper()
	ctx, now := c.T.Context(), time.Now()
	c.Servers[0].Uploader().Use(nil)
	time.Sleep(time.Until(until) - time.Second) // virtual time
	before, err := archive.AsOf(bucket.Robbed(), nil, now)
	c.Must(nil, err)
	a := &archive.Archive{Store: before, Volume: e.Volume}
	e, err = inventory.ReadEntry(ctx, a)
	if err != nil || !e.OnlyShares() {
		c.T.Fatalf("got %+v, %v; want a clone without a second copy", e, err)
	}
	plan, err := restore.PlanShared(ctx, a, e.SameAs.Origin)
	c.Must(nil, err)
	got := make(bytesSink, e.Size)
	c.Must(plan.Restore(ctx, got, func(int) {}))
	if !bytes.HasPrefix(got, []byte("record\x00")) {
		c.T.Errorf("the clone begins with %q", got[:7])
	}
	return plan
}

func TestSharingCloneIsLockedForAsLongAsItsStatusSays(t *testing.T) {
	for name, x := range map[string]struct {
		keep             retention.Keep
		removed, ownBase bool
	}{
		"the snapshot is removed": {},
		"the origin is removed":   {removed: true, keep: retention.Keep{Removed: time.Minute}},
		"the origin is pruned":    {ownBase: true, keep: retention.Keep{Age: 3 * time.Minute}},
	} {
		t.Run(name, func(t *testing.T) {
			bucket, o := lockedOptions()
			o.Keep = x.keep
			servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
				e := cloneTwin(t, c, o.Store)
				time.Sleep(x.keep.Age) // virtual time, for the snapshot's own base
				leaveMonday(c)
				if x.removed {
					c.Must(c.Operator(0).Remove(t.Context(), "vol0", client.RemoveRequest{Disconnect: true, NoMajority: true}))
				}
				time.Sleep(2 * cloneLock.For) // virtual time, until only extended locks are left
				lock := c.Servers[0].Volume("twin").Archived().Lock
				if lock == nil || lock.Problem != "" || time.Until(lock.Until) < cloneLock.For {
					t.Fatalf("got the lock %+v", lock)
				}
				plan := wantTwinAfterTheft(c, bucket, e, lock.Until)
				if base, _ := archive.ParseBase(plan.BaseObject()); base.OfSnapshot() != x.ownBase {
					t.Errorf("the clone is restored from the base %s", plan.BaseObject())
				}
			})
		})
	}
}

func TestCloneThatWasRemovedBeforeTheLockIsLocked(t *testing.T) {
	bucket, o := lockedOptions()
	servertest.InBubble(t, 1, slowly(uploader.Options{Store: bucket.Locking(0), Bases: o.Bases}), func(t *testing.T, c *servertest.Cluster) {
		e := cloneTwin(t, c, o.Store)
		c.Must(c.Operator(0).Remove(t.Context(), "twin", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		leaveMonday(c)
		c.Servers[0].Uploader().Use(&o)
		time.Sleep(time.Minute) // virtual time, for the first pass
		wantTwinAfterTheft(c, bucket, e, time.Now().Add(cloneLock.For))
	})
}

func TestCloneLocksTheNewBaseOfItsSnapshotBeforeItsDailyCheck(t *testing.T) {
	bucket, o := lockedOptions()
	o.Lock.For, o.Bases = 2*time.Hour, 0
	o.Store = bucket.Locking(0).WithRetention(o.Lock)
	servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
		state := cloneTwin(t, c, o.Store).SameAs.Origin
		c.Must(c.Operator(0).Remove(t.Context(), "vol0", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		time.Sleep(6 * time.Minute) // virtual time, until after the clone's second check
		until := o.Lock.Until(time.Now())
		origin := &archive.Archive{Store: bucket.Locking(0), Volume: state.Volume} // locks nothing
		c.Must(nil, origin.CopySnapshot(t.Context(), archive.SnapshotCopy{Snapshot: state.Snapshot(), Server: "b", Source: modeltest.Still("record")}))
		time.Sleep(o.Lock.Period() / 6) // virtual time, for one step of the job
		has, err := bucket.Locking(0).LockOf(t.Context(), objstore.Join(origin.Dir(objstore.BasesDir), state.Snapshot().BaseName().ObjectName()))
		if err != nil || !has.Until.Equal(until) {
			t.Errorf("got the lock %+v, %v; want one until %v", has, err, until)
		}
	})
}

// longListings counts the listings of chunks and of log segments.
type longListings struct {
	archivetest.LockingStore
	of    atomic.Pointer[archive.Archive]
	count atomic.Int64
}

func (s *longListings) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if a := s.of.Load(); a != nil && (dir == a.Dir(objstore.ChunksDir) || dir == a.Dir(objstore.SegmentsDir)) {
		s.count.Add(1)
	}
	return s.LockingStore.List(ctx, dir, after, visit)
}

func TestLockAddsNoLongListingToTheCheckOfAClone(t *testing.T) {
	listings := func(lock time.Duration) int64 {
		bucket, o := lockedOptions()
		o.Lock.For, o.Bases = lock, 0
		store := &longListings{LockingStore: bucket.Locking(0).WithRetention(o.Lock).(archivetest.LockingStore)}
		o.Store = store
		servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
			store.of.Store(&archive.Archive{Volume: cloneTwin(t, c, store).SameAs.Origin.Volume})
			time.Sleep(6 * time.Minute) // virtual time, until after the clone's second check
		})
		return store.count.Load()
	}
	without, with := listings(0), listings(24*time.Hour)
	t.Logf("%d listings without lock, and %d with it", without, with)
	if without == 0 || with != without {
		t.Error("want as many with lock as without")
	}
}

// hangingLocks does not answer a request for the lock of a chunk while hangs is set.
type hangingLocks struct {
	archivetest.LockingStore
	hangs atomic.Bool
}

func (s *hangingLocks) LockOf(ctx context.Context, name string) (objstore.ObjectLock, error) {
	if s.hangs.Load() && strings.Contains(name, "/chunks/") {
		return objstore.ObjectLock{}, context.DeadlineExceeded
	}
	return s.LockingStore.LockOf(ctx, name)
}

func TestCloneReportsNoLockBeforeItHasSeenThatOfItsOrigin(t *testing.T) {
	bucket, o := lockedOptions()
	o.Lock.For = 24 * time.Hour
	store := &hangingLocks{LockingStore: bucket.Locking(0).WithRetention(o.Lock).(archivetest.LockingStore)}
	store.hangs.Store(true)
	o.Store = store
	servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
		cloneTwin(t, c, store)
		twin := c.Servers[0].Volume("twin")
		if st := twin.Archived(); !st.SharesOrigin || !st.Lock.Until.IsZero() {
			t.Errorf("got %+v with %+v, want a sharing clone without a lock", st, st.Lock)
		}
		store.hangs.Store(false)
		time.Sleep(6 * time.Minute) // virtual time, for the next attempt
		if lock := twin.Archived().Lock; time.Until(lock.Until) < o.Lock.For {
			t.Errorf("got the lock %+v", lock)
		}
	})
}

// Otherwise the servers would extend the lock of the thief's version, and that of the good one would end.
func TestCloneGetsItsOwnBackupIfItsDescriptionIsForged(t *testing.T) {
	for name, forge := range map[string]func(*archive.SameAs){
		"another state": func(s *archive.SameAs) { s.Origin.Volume[0]++ },
		"called wrong":  func(s *archive.SameAs) { s.Wrong = true },
	} {
		t.Run(name, func(t *testing.T) {
			_, o := lockedOptions()
			servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
				e := cloneTwin(t, c, o.Store)
				a := &archive.Archive{Store: o.Store, Volume: e.Volume}
				c.Must(a.Describe(t.Context(), func(d *archive.Description) *archive.Description {
					forge(d.SameAs)
					return d
				}))
				time.Sleep(20 * time.Minute) // virtual time, until the description is read again
				c.Must(restore.PlanNewest(t.Context(), a))
			})
		})
	}
}
