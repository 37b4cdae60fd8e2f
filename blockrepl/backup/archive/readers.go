package archive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: everything that reads backups, in any cluster. Does: stores a pin that says what is being read, and renews
// it. Goes to: everything that deletes backups, which reads the pins through readerPins.
//
//	volumes/UUID/pins/NUMBER-RANDOM.restore    a reader needs that record number; the content is a Reader as JSON
//	volumes/UUID/pins/NUMBER-RANDOM.released   that reader has finished, and its keys may not delete the pin
//
// A pin counts for PinFor by the store's clock, so a dead reader holds nothing for long, and a reader's clock does not
// matter. Each renewal has a new name, because the keys may not be allowed to replace objects.
//
// Readers and pruning never wait for each other:
//
//	reader    reads the base (full backup), stores its pin, and checks that the base is still there
//	pruning   lists the pins, deletes bases, lists the pins again, and deletes chunks and records
//
// So either the reader finds its base gone before it has begun, or the second listing shows its pin. No chunks and
// records are deleted while a pin names a base that is gone. The reader has that base in memory, and can finish.

const (
	// ReaderSuffix ends the name of a reader's pin.
	ReaderSuffix = ".restore"
	// A reader stores a pin every pinEvery, or after pinRetry if the last one has failed. A pin counts for PinFor.
	pinEvery = 10 * time.Minute
	pinRetry = 30 * time.Second
	// PinFor is how long a reader's pin lasts unless it is renewed.
	PinFor = 3 * pinEvery
	// pinAheadMax is how far a pin may be dated in the future. A later one was stored while the store's clock was wrong.
	pinAheadMax = 24 * time.Hour
	// unpinWait bounds the release of a pin, because a stopping server must not wait for the store.
	unpinWait = 5 * time.Second
)

// ReaderKind says why backups are read.
type ReaderKind string

// The kinds of readers. A pin of release 0.5.0 has none.
const (
	Restoring  ReaderKind = "restore"
	RestoreJob ReaderKind = "job"
	Browsing   ReaderKind = "open"
	Verifying  ReaderKind = "verify"
	Following  ReaderKind = "standby"
)

// Reader is the content of a pin.
type Reader struct {
	Kind    ReaderKind `json:"kind,omitempty"`
	Name    string     `json:"name,omitempty"` // the volume that is being filled, or the id of the job
	Server  string     `json:"server,omitempty"`
	Cluster string     `json:"cluster,omitempty"`
	// Base is the name of the base (full backup) that the reader has chosen, or "". All is set if it reads every base.
	Base string `json:"base,omitempty"`
	All  bool   `json:"all,omitempty"`
}

// PinChange stores or releases one object of a pin.
type PinChange struct {
	Volume  record.VolumeID `json:"volume"`
	Number  record.Seq      `json:"number"`
	ID      uint64          `json:"id"`
	Reader  Reader          `json:"reader"`
	Release bool            `json:"release,omitempty"`
}

// Apply makes the change in a store.
func (c PinChange) Apply(ctx context.Context, s objstore.Store, k Key) error {
	a := &Archive{Store: objstore.WithRetries(s, objstore.CallPatience, nil), Key: k, Volume: c.Volume}
	stem := Hex16(uint64(c.Number)) + "-" + Hex16(c.ID)
	name := objstore.Join(a.Dir(objstore.PinsDir), stem+ReaderSuffix)
	if c.Release {
		if err := a.Store.Delete(ctx, name); !objstore.IsRefusal(err) {
			return err
		}
		return a.PutNote(ctx, objstore.PinsDir, stem+releasedSuffix, true)
	}
	b, err := a.sealJSON(kindLock, name, c.Reader)
	if err == nil {
		err = a.Store.Put(ctx, name, b, true)
	}
	if errors.Is(err, objstore.ErrExists) { // an earlier attempt has stored the pin
		return nil
	}
	return err
}

// Pinner is a reader that is about to pin something.
type Pinner struct {
	Reader
	// Deputy, if set, has somebody else make a change that the store has refused, as it does if the keys may only read.
	Deputy func(context.Context, objstore.Store, PinChange) error
}

// Pin keeps backups from being deleted, until Release is called or the context of its creation ends.
type Pin struct {
	// Unprotected is the reason why the pin could not be stored at first, or nil. The reader may go on: if its backup
	// is deleted, it gets an error, and never wrong data.
	Unprotected error

	a       *Archive
	by      Pinner
	number  record.Seq
	stored  []uint64 // the ids of the pin's objects, oldest first; owned by runRenewals while that runs
	cancel  context.CancelFunc
	renewer sync.WaitGroup
}

// Pin keeps the state at a record number restorable, together with the records after it.
func (a *Archive) Pin(ctx context.Context, number record.Seq, by Pinner) *Pin {
	p := &Pin{a: &Archive{Store: a.Store, Key: a.Key, Volume: a.Volume}, by: by, number: number}
	ctx, p.cancel = context.WithCancel(ctx)
	id := rand.Uint64()
	err := p.store(ctx, id)
	if errors.Is(err, objstore.ErrReadOnly) { // AsOf reads former versions of objects, which pruning does not delete
		return p
	}
	p.Unprotected = err
	p.renewer.Go(func() { p.runRenewals(ctx, id, err) })
	return p
}

// runRenewals renews the pin until ctx ends. err is the result of storing the object with that id.
func (p *Pin) runRenewals(ctx context.Context, id uint64, err error) {
	for chosen := time.Now(); ; {
		pause := pinEvery
		if err != nil && !objstore.IsFinal(err) {
			pause = pinRetry
		}
		if !clock.Sleep(ctx, pause) {
			return
		}
		if time.Since(chosen) >= pinEvery {
			id = rand.Uint64()
			chosen = time.Now()
		}
		err = p.store(ctx, id)
		// The objects before these no longer count, or will lapse before the next renewal.
		for len(p.stored) > int(PinFor/pinEvery) {
			_ = p.change(ctx, p.stored[0], true) // otherwise pruning deletes the object
			p.stored = p.stored[1:]
		}
	}
}

// store stores one object of the pin. It remembers the object unless the store has refused it, because a request that
// has failed in another way may still take effect.
func (p *Pin) store(ctx context.Context, id uint64) error {
	err := p.change(ctx, id, false)
	if !objstore.IsFinal(err) && !slices.Contains(p.stored, id) {
		p.stored = append(p.stored, id)
	}
	return err
}

func (p *Pin) change(ctx context.Context, id uint64, release bool) error {
	c := PinChange{Volume: p.a.Volume, Number: p.number, ID: id, Reader: p.by.Reader, Release: release}
	err := c.Apply(ctx, p.a.Store, p.a.Key)
	if objstore.IsFinal(err) && !errors.Is(err, objstore.ErrReadOnly) && p.by.Deputy != nil && p.by.Deputy(ctx, p.a.Store, c) == nil {
		return nil
	}
	return err
}

// Explain adds a hint to the reader's error if an object is missing that the pin could not protect.
func (p *Pin) Explain(err error) error {
	if p.Unprotected == nil || !errors.Is(err, objstore.ErrMissing) {
		return err
	}
	return fmt.Errorf("%w; the backup may have expired meanwhile, because it could not be pinned: %s", err, p.Unprotected.Error())
}

// Leave stops renewing the pin, which then lapses by itself. It is for work that another server will take over.
func (p *Pin) Leave() {
	p.cancel()
	p.renewer.Wait()
}

// Release ends the pin. If the store does not answer, the pin lapses by itself. p may be nil.
func (p *Pin) Release() {
	if p == nil {
		return
	}
	p.Leave()
	ctx, cancel := context.WithTimeout(context.Background(), unpinWait)
	defer cancel()
	for _, id := range slices.Backward(p.stored) {
		_ = p.change(ctx, id, true)
	}
	p.stored = nil
}

// SplitReaderPins returns the readers' pins that count at the store's time now, and the names of the objects that can
// be deleted.
func SplitReaderPins(all []objstore.Object, now time.Time) (live []objstore.Object, lapsed []string) {
	released := map[string]bool{}
	for _, o := range all {
		if stem, ok := strings.CutSuffix(o.Name, releasedSuffix); ok {
			released[stem] = true
		}
	}
	for _, o := range all {
		stem, _, _ := strings.Cut(o.Name, ".")
		_, wellFormed := ParseHex(stem, 2)
		// A lock that the store has not listed yet gives no time, and every pin counts then.
		misdated := now.Unix() > 0 && o.Time.Sub(now) > pinAheadMax
		switch {
		case !wellFormed || o.Name != stem+ReaderSuffix && o.Name != stem+releasedSuffix:
		case now.Sub(o.Time) >= PinFor || misdated:
			lapsed = append(lapsed, o.Name)
		case !released[stem]:
			live = append(live, o)
		}
	}
	return live, lapsed
}

// ReaderOf reads a pin. A pin that is damaged still counts by its name.
func (a *Archive) ReaderOf(ctx context.Context, pin objstore.Object) (r Reader, err error) {
	name := objstore.Join(a.Dir(objstore.PinsDir), pin.Name)
	b, err := a.Store.Get(ctx, name, objstore.ManifestBytes)
	if err == nil {
		err = openJSON(a.Key, kindLock, name, b, &r)
	}
	if IsUnreadable(err) {
		return Reader{}, nil
	}
	plain.Clean(&r)
	return r, err
}
