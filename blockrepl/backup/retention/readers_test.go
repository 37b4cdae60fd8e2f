package retention_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

var testPinner = archive.Pinner{Reader: archive.Reader{Kind: archive.Restoring, Name: "copy", Server: "d", Cluster: "far"}}

// planOldest plans a state that needs the oldest base and a record, through the store s.
func planOldest(p *modeltest.Prunable, s objstore.Store) *restore.Plan {
	plan, err := restore.NewPlan(p.T.Context(), &archive.Archive{Store: s, Volume: modeltest.VolumeID}, modeltest.Through(p.Bases[0].At.Seq+1))
	p.Must(nil, err)
	return plan
}

// markRemoved notes the volume as removed at that time.
func markRemoved(p *modeltest.Prunable, at time.Time) {
	p.Must(p.Archive.Describe(p.T.Context(), func(d *archive.Description) *archive.Description {
		d.Removed = at
		return d
	}))
}

func expireAfterADay(ctx context.Context, a *archive.Archive, now time.Time) error {
	_, err := (&retention.Expiry{Keep: retention.Keep{Removed: modeltest.OneDay}, Catalog: inventory.NewCatalogReader(archive.NewHeartbeats(), 0)}).Expire(ctx, a, now)
	return err
}

// eachDeleter runs a test for each way in which backups are deleted. deleteOld deletes at least the oldest base through s.
func eachDeleter(t *testing.T, test func(t *testing.T, fresh func() (p *modeltest.Prunable, deleteOld func(s objstore.Store)))) {
	catalogOf := func(a *archive.Archive) *inventory.Catalog {
		c, err := inventory.ReadCatalog(context.Background(), a.Store, nil)
		if err != nil {
			t.Error(err)
		}
		return c
	}
	for name, deleter := range map[string]func(context.Context, *archive.Archive) error{
		"a server whose clock is ahead": func(ctx context.Context, a *archive.Archive) error {
			l, err := a.Lock(ctx, "a")
			if err != nil {
				return err
			}
			_, err = retention.Prune(ctx, a, l, retention.Keep{Age: time.Second, Needed: retention.NeedsIn(catalogOf(a))}, time.Now().Add(modeltest.OneDay))
			return errors.Join(err, l.Release(ctx))
		},
		"a pruner": func(ctx context.Context, a *archive.Archive) error {
			return retention.Begun(&retention.Pruner{Store: a.Store, Age: modeltest.OneDay}).PruneBackups(ctx, a, new(retention.Pruned))
		},
		"a removal": func(ctx context.Context, a *archive.Archive) error {
			_, err := retention.RemoveUnneeded(ctx, a, "vol0", "a", retention.Keep{Needed: retention.NeedsIn(catalogOf(a))}, false)
			return err
		},
		"an expiry whose clock is ahead": func(ctx context.Context, a *archive.Archive) error {
			return expireAfterADay(ctx, a, time.Now().Add(modeltest.OneDay))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(modeltest.Noon.Add(30 * modeltest.OneDay))) // virtual time, until after the times of the records
				test(t, func() (*modeltest.Prunable, func(objstore.Store)) {
					p := modeltest.NewPrunable(t)
					markRemoved(p, modeltest.Noon)
					p.Memory.Age(modeltest.OneDay)
					return p, func(s objstore.Store) {
						if err := deleter(t.Context(), &archive.Archive{Store: s, Volume: modeltest.VolumeID}); err != nil && !errors.Is(err, retention.ErrNeeded) {
							t.Fatal(err)
						}
					}
				})
			})
		})
	}
}

// unwritable is a store whose keys may only read.
type unwritable struct{ storetest.AddOnly }

func (unwritable) Put(context.Context, string, []byte, bool) error { return fs.ErrPermission }

func TestEveryDeleterHonorsAPinUntilItEnds(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*modeltest.Prunable, func(objstore.Store))) {
		for _, reader := range []string{"ordinary", "add-only", "read-only", "dying"} {
			p, deleteOld := fresh()
			store := map[string]objstore.Store{"ordinary": p.Memory, "add-only": storetest.AddOnly{Store: p.Memory}, "read-only": unwritable{storetest.AddOnly{Store: p.Memory}}, "dying": p.Memory}[reader]
			by := testPinner
			by.Deputy = func(ctx context.Context, _ objstore.Store, c archive.PinChange) error {
				return c.Apply(ctx, p.Memory, nil)
			}
			pin, err := planOldest(p, store).Pin(t.Context(), by)
			p.Must(nil, err)
			time.Sleep(3*archive.PinFor + time.Second)
			deleteOld(p.Memory)
			p.WantRestorable(p.Bases[0].At.Seq + 1)
			holds, err := retention.Holds(t.Context(), p.Archive, "vol0", retention.Keep{Age: time.Second}, time.Now())
			if err != nil || len(holds) != 1 || !strings.Contains(holds[0].Reason, "into copy is reading the backups of vol0, at server d of cluster far") {
				t.Errorf("%s reader: the holds are %v, %v", reader, holds, err)
			}
			if reader == "dying" {
				pin.Leave()
				time.Sleep(archive.PinFor)
			} else {
				pin.Release()
			}
			if deleteOld(p.Memory); p.HasOldest() {
				t.Errorf("the %s reader has ended, but its backup stays", reader)
			}
		}
	})
}

// interrupted is a store that calls before ahead of each listing of pins, bases or chunks, and of each deletion that is
// not concurrent.
type interrupted struct {
	objstore.Store
	before func()
}

func (s interrupted) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if strings.HasSuffix(dir, objstore.PinsDir) || strings.HasSuffix(dir, objstore.ChunksDir) || strings.HasSuffix(dir, objstore.BasesDir) {
		s.before()
	}
	return s.Store.List(ctx, dir, after, visit)
}

func (s interrupted) Delete(ctx context.Context, name string) error {
	if !strings.Contains(name, objstore.ChunksDir) && !strings.Contains(name, objstore.SumsDir) {
		s.before()
	}
	return s.Store.Delete(ctx, name)
}

func atCall(n int, s objstore.Store, do func()) objstore.Store {
	return interrupted{s, func() {
		if n--; n == -1 {
			do()
		}
	}}
}

func TestReaderThatRacesADeleterFinishesOrNeverBegins(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*modeltest.Prunable, func(objstore.Store))) {
		for call := 0; ; call++ {
			p, deleteOld := fresh()
			plan := planOldest(p, p.Memory)
			var pin *archive.Pin
			err := errors.New("the deleter has ended, and no pin came too late")
			deleteOld(atCall(call, p.Memory, func() { pin, err = plan.Pin(t.Context(), testPinner) }))
			if errors.Is(err, restore.ErrPruned) {
				return
			}
			p.Must(nil, err)
			deleteOld(p.Memory) // the next run must spare the reader too, although its base may be gone
			pin.Leave()
			if got := modeltest.Restored(t, plan, nil); !bytes.Equal(got[:archive.BlockBytes], p.At(p.Bases[0].At.Seq + 1)[:archive.BlockBytes]) {
				t.Fatalf("pinned at call %d: the restore has another content", call)
			}
		}
	})
}

func TestVerifyDoesNotTakePruningForDamage(t *testing.T) {
	for _, mayPin := range []bool{true, false} {
		for call, pruned := 1, true; pruned; call++ {
			p := modeltest.NewPrunable(t)
			pruned = false
			store := map[bool]objstore.Store{true: p.Memory, false: unwritable{storetest.AddOnly{Store: p.Memory}}}[mayPin]
			a := &archive.Archive{Volume: modeltest.VolumeID, Store: atCall(call, store, func() { pruned = p.Prune(false).Err == nil })}
			if c, err := restore.VerifyPinned(t.Context(), a, true, testPinner); err != nil || len(c.Damage) > 0 || mayPin && c.Bases != 5 {
				t.Errorf("may pin: %v; pruned at call %d: got %+v, %v", mayPin, call, c, err)
			}
		}
	}
}

// Never change this text, because every later release must understand it.
func TestStoredPinKeepsItsFormat(t *testing.T) {
	a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	for text, want := range map[string]archive.Reader{
		`{}`: {}, // release 0.5.0
		`{"kind":"open","name":"n","server":"d","cluster":"lab","base":"b","all":true}`: {Kind: archive.Browsing, Name: "n", Server: "d", Cluster: "lab", Base: "b", All: true},
		`damaged`: {},
	} {
		name := objstore.Join(a.Dir(objstore.PinsDir), "0000000000000007-00000000000000ff.restore")
		_ = a.Store.Put(t.Context(), name, storetest.Forged(storetest.PinKind, []byte(text)), false)
		if got, _, err := retention.ReaderPins(t.Context(), a, time.Now()); err != nil || len(got) != 1 || got[0].Reader() != want || got[0].Number != 7 {
			t.Errorf("%s: got %+v, %v", text, got, err)
		}
	}
}

func TestBackupsOfARemovedVolumeExpireOnlyIfOldAndUnneeded(t *testing.T) {
	long := time.Now().Add(-10 * modeltest.OneDay)
	other := func(p *modeltest.Prunable, d archive.Description) *archive.Archive {
		a := &archive.Archive{Store: p.Memory, Volume: record.VolumeID{9}}
		d.Size = p.VolumeSize
		p.Must(a.Describe(t.Context(), func(*archive.Description) *archive.Description { return &d }))
		return a
	}
	for name, c := range map[string]struct {
		change func(p *modeltest.Prunable)
		ahead  time.Duration // the error of the host's clock
		want   error
	}{
		"removed long ago":   {change: func(*modeltest.Prunable) {}},
		"undeleted":          {want: retention.ErrNotExpired, change: func(p *modeltest.Prunable) { markRemoved(p, time.Time{}); p.Memory.Age(2 * modeltest.OneDay) }},
		"dated back":         {want: retention.ErrNotExpired, change: func(p *modeltest.Prunable) { markRemoved(p, long) }},
		"the host is ahead":  {want: retention.ErrNotExpired, ahead: 5 * modeltest.OneDay, change: func(p *modeltest.Prunable) { markRemoved(p, time.Now()) }},
		"the store is ahead": {want: retention.ErrNotExpired, change: func(p *modeltest.Prunable) { markRemoved(p, time.Now()); p.Memory.Age(2 * modeltest.OneDay) }},
		"another is unreadable": {want: objstore.ErrCorrupt, change: func(p *modeltest.Prunable) {
			p.Memory.Objects[other(p, archive.Description{Name: "x"}).DescriptionName()] = []byte("rot")
		}},
		"restored without a base": {want: retention.ErrNeeded, change: func(p *modeltest.Prunable) {
			other(p, archive.Description{Name: "copy", Continues: &archive.Origin{Volume: modeltest.VolumeID, Number: p.Commit, Time: long}})
		}},
		"the successor of a lost volume": {want: retention.ErrNeeded, change: func(p *modeltest.Prunable) {
			lost := other(p, archive.Description{Name: "vol0"})
			p.Must(p.Archive.Describe(t.Context(), func(d *archive.Description) *archive.Description {
				d.Continues = &archive.Origin{Volume: lost.Volume, Number: 1, Time: long.Add(-modeltest.OneDay), Successor: true, Generation: 1}
				return d
			}))
			p.Memory.Age(2 * modeltest.OneDay)
		}},
	} {
		p := modeltest.NewPrunable(t)
		markRemoved(p, long)
		p.Memory.Age(2 * modeltest.OneDay)
		c.change(p)
		if err := expireAfterADay(t.Context(), p.Archive, time.Now().Add(c.ahead)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		} else if c.want != nil {
			p.WantRestorable(p.Commit)
		} else if len(p.Memory.Objects) > 0 {
			t.Errorf("%s: %d objects are left", name, len(p.Memory.Objects))
		}
	}
}
