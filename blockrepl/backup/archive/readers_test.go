package archive

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

var testPinner = Pinner{Reader: Reader{Kind: Restoring, Name: "copy", Server: "d", Cluster: "far"}}

func (p *prunable) must(_ any, err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *prunable) pin(plan *Plan) *Pin {
	p.t.Helper()
	pin, err := plan.Pin(p.t.Context(), testPinner)
	p.must(nil, err)
	return pin
}

// planOldest plans a state that needs the oldest base and a record, through the store s.
func (p *prunable) planOldest(s Store) *Plan {
	plan, err := (&Archive{Store: s, Volume: volumeID}).Plan(p.t.Context(), through(p.bases[0].At.Seq+1))
	p.must(nil, err)
	return plan
}

func (p *prunable) hasOldest() bool { return p.m.list[p.a.chunkName(p.bases[0].chunks[0].sum)] != nil }

// markRemoved notes the volume as removed at that time.
func (p *prunable) markRemoved(at time.Time) {
	p.must(p.a.Describe(p.t.Context(), func(d *Description) *Description {
		d.Removed = at
		return d
	}))
}

func expireAfterADay(ctx context.Context, a *Archive, now time.Time) error {
	_, err := (&Expiry{Keep: Keep{Removed: oneDay}, Catalog: NewCatalogReader(NewHeartbeats(), 0)}).Expire(ctx, a, now)
	return err
}

// eachDeleter runs a test for each way in which backups are deleted. deleteOld deletes at least the oldest base through s.
func eachDeleter(t *testing.T, test func(t *testing.T, fresh func() (p *prunable, deleteOld func(s Store)))) {
	catalogOf := func(a *Archive) *Catalog {
		c, err := ReadCatalog(context.Background(), a.Store, nil)
		if err != nil {
			t.Error(err)
		}
		return c
	}
	for name, deleter := range map[string]func(context.Context, *Archive) error{
		"a server whose clock is ahead": func(ctx context.Context, a *Archive) error {
			l, err := a.Lock(ctx, "a")
			if err != nil {
				return err
			}
			_, err = a.Prune(ctx, l, Keep{Age: time.Second, Needed: catalogOf(a).needsIn()}, time.Now().Add(oneDay))
			return errors.Join(err, l.Release(ctx))
		},
		"a pruner": func(ctx context.Context, a *Archive) error {
			return begun(&Pruner{Store: a.Store, Age: oneDay}).pruneBackups(ctx, a, new(Pruned))
		},
		"a removal": func(ctx context.Context, a *Archive) error {
			_, err := a.RemoveUnneeded(ctx, "vol0", "a", Keep{Needed: catalogOf(a).needsIn()}, false)
			return err
		},
		"an expiry whose clock is ahead": func(ctx context.Context, a *Archive) error {
			return expireAfterADay(ctx, a, time.Now().Add(oneDay))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(noon.Add(30 * oneDay))) // virtual time, until after the times of the records
				test(t, func() (*prunable, func(Store)) {
					p := newPrunable(t)
					p.markRemoved(noon)
					p.m.age(oneDay)
					return p, func(s Store) {
						if err := deleter(t.Context(), &Archive{Store: s, Volume: volumeID}); err != nil && !errors.Is(err, ErrNeeded) {
							t.Fatal(err)
						}
					}
				})
			})
		})
	}
}

// unwritable is a store whose keys may only read.
type unwritable struct{ addOnly }

func (unwritable) Put(context.Context, string, []byte, bool) error { return fs.ErrPermission }

func TestEveryDeleterHonorsAPinUntilItEnds(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*prunable, func(Store))) {
		for _, reader := range []string{"ordinary", "add-only", "read-only", "dying"} {
			p, deleteOld := fresh()
			store := map[string]Store{"ordinary": p.m, "add-only": addOnly{p.m}, "read-only": unwritable{addOnly{p.m}}, "dying": p.m}[reader]
			by := testPinner
			by.Deputy = func(ctx context.Context, _ Store, c PinChange) error { return c.Apply(ctx, p.m, nil) }
			pin, err := p.planOldest(store).Pin(t.Context(), by)
			p.must(nil, err)
			time.Sleep(3*pinFor + time.Second)
			deleteOld(p.m)
			p.wantRestorable(p.bases[0].At.Seq + 1)
			holds, err := p.a.Holds(t.Context(), "vol0", Keep{Age: time.Second}, time.Now())
			if err != nil || len(holds) != 1 || !strings.Contains(holds[0].Reason, "into copy is reading the backups of vol0, at server d of cluster far") {
				t.Errorf("%s reader: the holds are %v, %v", reader, holds, err)
			}
			if reader == "dying" {
				pin.Leave()
				time.Sleep(pinFor)
			} else {
				pin.Release()
			}
			if deleteOld(p.m); p.hasOldest() {
				t.Errorf("the %s reader has ended, but its backup stays", reader)
			}
		}
	})
}

// interrupted is a store that calls before ahead of each listing of pins, bases or chunks, and of each deletion that is
// not concurrent.
type interrupted struct {
	Store
	before func()
}

func (s interrupted) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	if strings.HasSuffix(dir, pinsDir) || strings.HasSuffix(dir, chunksDir) || strings.HasSuffix(dir, basesDir) {
		s.before()
	}
	return s.Store.List(ctx, dir, after, visit)
}

func (s interrupted) Delete(ctx context.Context, name string) error {
	if !strings.Contains(name, chunksDir) && !strings.Contains(name, sumsDir) {
		s.before()
	}
	return s.Store.Delete(ctx, name)
}

func atCall(n int, s Store, do func()) Store {
	return interrupted{s, func() {
		if n--; n == -1 {
			do()
		}
	}}
}

func TestReaderThatRacesADeleterFinishesOrNeverBegins(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*prunable, func(Store))) {
		for call := 0; ; call++ {
			p, deleteOld := fresh()
			plan := p.planOldest(p.m)
			var pin *Pin
			err := errors.New("the deleter has ended, and no pin came too late")
			deleteOld(atCall(call, p.m, func() { pin, err = plan.Pin(t.Context(), testPinner) }))
			if errors.Is(err, ErrPruned) {
				return
			}
			p.must(nil, err)
			deleteOld(p.m) // the next run must spare the reader too, although its base may be gone
			pin.Leave()
			if got := restored(t, plan, nil); !bytes.Equal(got[:blockBytes], p.at(p.bases[0].At.Seq + 1)[:blockBytes]) {
				t.Fatalf("pinned at call %d: the restore has another content", call)
			}
		}
	})
}

func TestVerifyDoesNotTakePruningForDamage(t *testing.T) {
	for _, mayPin := range []bool{true, false} {
		for call, pruned := 1, true; pruned; call++ {
			p := newPrunable(t)
			pruned = false
			store := map[bool]Store{true: p.m, false: unwritable{addOnly{p.m}}}[mayPin]
			a := &Archive{Volume: volumeID, Store: atCall(call, store, func() { pruned = p.prune(false).Err == nil })}
			if c, err := a.VerifyPinned(t.Context(), true, testPinner); err != nil || len(c.Damage) > 0 || mayPin && c.Bases != 5 {
				t.Errorf("may pin: %v; pruned at call %d: got %+v, %v", mayPin, call, c, err)
			}
		}
	}
}

// Never change this text, because every later release must understand it.
func TestStoredPinKeepsItsFormat(t *testing.T) {
	a := &Archive{Store: newMemoryStore(), Volume: volumeID}
	for text, want := range map[string]Reader{
		`{}`: {}, // release 0.5.0
		`{"kind":"open","name":"n","server":"d","cluster":"lab","base":"b","all":true}`: {Browsing, "n", "d", "lab", "b", true},
		`damaged`: {},
	} {
		name := join(a.dir(pinsDir), "0000000000000007-00000000000000ff.restore")
		_ = a.Store.Put(t.Context(), name, forged(pinKind, []byte(text)), false)
		if got, err := a.Readers(t.Context()); err != nil || len(got) != 1 || got[0].reader != want || got[0].Number != 7 {
			t.Errorf("%s: got %+v, %v", text, got, err)
		}
	}
}

func TestBackupsOfARemovedVolumeExpireOnlyIfOldAndUnneeded(t *testing.T) {
	long := time.Now().Add(-10 * oneDay)
	other := func(p *prunable, d Description) *Archive {
		a := &Archive{Store: p.m, Volume: record.VolumeID{9}}
		d.Size = p.size
		p.must(a.Describe(t.Context(), func(*Description) *Description { return &d }))
		return a
	}
	for name, c := range map[string]struct {
		change func(p *prunable)
		ahead  time.Duration // the error of the host's clock
		want   error
	}{
		"removed long ago":      {change: func(*prunable) {}},
		"undeleted":             {want: ErrNotExpired, change: func(p *prunable) { p.markRemoved(time.Time{}); p.m.age(2 * oneDay) }},
		"dated back":            {want: ErrNotExpired, change: func(p *prunable) { p.markRemoved(long) }},
		"the host is ahead":     {want: ErrNotExpired, ahead: 5 * oneDay, change: func(p *prunable) { p.markRemoved(time.Now()) }},
		"the store is ahead":    {want: ErrNotExpired, change: func(p *prunable) { p.markRemoved(time.Now()); p.m.age(2 * oneDay) }},
		"another is unreadable": {want: ErrCorrupt, change: func(p *prunable) { p.m.list[other(p, Description{Name: "x"}).descriptionName()] = []byte("rot") }},
		"restored without a base": {want: ErrNeeded, change: func(p *prunable) {
			other(p, Description{Name: "copy", Continues: &Origin{Volume: volumeID, Number: p.commit, Time: long}})
		}},
		"the successor of a lost volume": {want: ErrNeeded, change: func(p *prunable) {
			lost := other(p, Description{Name: "vol0"})
			p.must(p.a.Describe(t.Context(), func(d *Description) *Description {
				d.Continues = &Origin{Volume: lost.Volume, Number: 1, Time: long.Add(-oneDay), Successor: true, Generation: 1}
				return d
			}))
			p.m.age(2 * oneDay)
		}},
	} {
		p := newPrunable(t)
		p.markRemoved(long)
		p.m.age(2 * oneDay)
		c.change(p)
		if err := expireAfterADay(t.Context(), p.a, time.Now().Add(c.ahead)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		} else if c.want != nil {
			p.wantRestorable(p.commit)
		} else if len(p.m.list) > 0 {
			t.Errorf("%s: %d objects are left", name, len(p.m.list))
		}
	}
}
