package snapshot

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the logs that another data directory has left beside an image. Does: reads their snapshots, and changes
// nothing. Goes to: package transfer, which copies a snapshot that no server has.

// Found is the snapshots of a copy that no longer runs.
type Found struct {
	log   *journal.Log
	state snapshots
}

// LoadFound reads the list of snapshots in a log of old contents.
func LoadFound(log *journal.Log) (*Found, error) {
	f := &Found{log: log}
	value, ok, err := log.Meta(MetaKey)
	if err == nil && ok {
		err = f.state.decode(value)
	}
	return f, err
}

// Named returns the named snapshots whose contents the copy had.
func (f *Found) Named() []Snapshot {
	return slices.DeleteFunc(slices.Clone(f.state.List), func(b Snapshot) bool { return b.Partial || b.Automatic() })
}

// Newest returns the newest snapshot, named or not.
func (f *Found) Newest() (Snapshot, bool) {
	for _, b := range slices.Backward(f.state.List) {
		if !b.Partial {
			return b, true
		}
	}
	return Snapshot{}, false
}

// Passed returns the number through which no record takes a snapshot again.
func (f *Found) Passed() record.Seq { return f.state.Passed }

// End returns the number of the last record of the old contents.
func (f *Found) End() record.Seq { return f.log.Last().Seq }

// Read calls use with a view of b. img must have the records through b.Seq, and fetched is the copy's log of layers.
func (f *Found) Read(b Snapshot, img *image.Image, fetched *journal.Log, scratch func() (Scratch, error), use func(*View) error) error {
	i := slices.IndexFunc(f.state.List, func(o Snapshot) bool { return !o.Partial && b.Same(o) })
	if i < 0 {
		return fmt.Errorf("%w: %s", ErrGone, b.Name)
	}
	p := newStore(Options{Image: img, Scratch: scratch, Logger: slog.New(slog.DiscardHandler)})
	p.snapshots = f.state
	p.log.Store(f.log)
	p.fetched.Store(fetched)
	if err := p.loadTail(); err != nil {
		return err
	}
	v, err := p.lookAlone(f.state.List[i], nil)
	if err != nil {
		return err
	}
	defer p.layouts.Wait()
	defer v.Close()
	return use(v)
}
