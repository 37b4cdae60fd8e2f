package stores

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's committer, with each change of state that a disk's store has synced; and a move. Does: repeats
// the new votes in the data directory, with the name of the store. Goes to: resume.go, at the copy's next opening.

// ErrAnchor marks a failure of the data directory's journal, as opposed to one of the copy's store.
var ErrAnchor = errors.New("save the vote in the data directory")

// Anchor writes the anchor of one copy. It is not safe for concurrent use.
type Anchor struct {
	log   *journal.Log // in the data directory's journal
	state saved.Start  // the newest Hard, ClientMap and Memory that the store has synced
	// home and sizeBytes are those that the anchor has. Before its first write, only home.Store is set.
	home      datadir.Home
	sizeBytes int64
	// inherited is set if the data directory had an anchor for this store before the log was opened.
	inherited bool
}

// Note takes the state in a batch that the copy's store has synced, after which the log ended at last. If the vote or the
// volume's size has changed, Note returns once the anchor has synced them too. It may be repeated after an error.
func (a *Anchor) Note(s *saved.Store, last record.Pos) error {
	if s.Hard != nil {
		a.state.Hard = *s.Hard
	}
	if s.ClientMap != nil {
		a.state.ClientMap = *s.ClientMap
	}
	if s.Memory != nil {
		a.state.Memory = s.Memory
	}
	if a.state.Hard.State.IsZero() { // a recovered volume has its log before it is created
		return nil
	}
	if a.describesOtherData() {
		return nil
	}
	if datadir.VoteOf(&a.state.Hard) == a.home.Vote && a.state.ClientMap.Size == a.sizeBytes && last.Seq >= a.home.Last.Seq && s.Reset == nil {
		return nil
	}
	return a.Save(last)
}

// describesOtherData reports whether the anchor must stay as it is, because the right disk may still take the place of the
// one that is mounted. The distrust is then stored on that disk alone. The only member of a volume has no votes to reveal.
func (a *Anchor) describesOtherData() bool { return a.inherited && a.state.Hard.AwaitsItsData() }

// Save durably writes the anchor, for a log that ends at last.
func (a *Anchor) Save(last record.Pos) error {
	home := datadir.Home{Store: a.home.Store, Vote: datadir.VoteOf(&a.state.Hard), Last: last}
	if err := write(a.log, journal.Batch{Meta: append(datadir.StateOps(&a.state), datadir.HomeOp(&home))}); err != nil {
		return fmt.Errorf("%w: %w", ErrAnchor, err)
	}
	a.home, a.sizeBytes = home, a.state.ClientMap.Size
	return nil
}

// newAnchor returns the Anchor for a log in the store of a disk. It writes nothing.
func (s *Set) newAnchor(st *Store, log *journal.Log) (a *Anchor, err error) {
	a = &Anchor{home: datadir.Home{Store: st.ID}}
	if a.log, err = s.Data.Journal.Log(log.Volume()); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrAnchor, err)
	}
	a.state, err = datadir.LoadState(log)
	return a, err
}

func (s *Set) ownerOp() journal.MetaOp { return datadir.OwnerOp(s.o.Data.Identity.Incarnation) }

// Commit durably makes log, which lies in the store of a disk, the log of its volume on this server. No batch may be under
// way.
func (s *Set) Commit(st *Store, log *journal.Log) (*Anchor, error) {
	a, err := s.Own(st, log)
	if err != nil {
		return nil, err
	}
	home, err := s.HomeOf(log.Volume())
	a.inherited = err == nil && home == st.ID
	if a.describesOtherData() {
		return a, nil
	}
	return a, a.Save(log.Last())
}

// Own is the part of Commit that waits for the disk of st. Anchor.Save is the rest.
func (s *Set) Own(st *Store, log *journal.Log) (*Anchor, error) {
	if err := write(log, journal.Batch{Meta: []journal.MetaOp{s.ownerOp()}}); err != nil {
		return nil, err
	}
	return s.newAnchor(st, log)
}

// Begin returns an empty log in the store of a disk, for a volume that is about to save its first state on this server.
// The anchor names the store from its first Note on, so the caller must hold the log until then.
func (s *Set) Begin(st *Store, id record.VolumeID) (*journal.Log, *Anchor, error) {
	if err := st.dropLogs(id); err != nil {
		return nil, nil, err
	}
	log, err := st.Journal.Log(id)
	if err != nil {
		return nil, nil, err
	}
	if err := write(log, journal.Batch{Meta: []journal.MetaOp{s.ownerOp()}}); err != nil {
		return nil, nil, err
	}
	a, err := s.newAnchor(st, log)
	return log, a, err
}

// homeIn returns a volume's anchor in the data directory's journal j, or nil if it has none.
func homeIn(j *journal.Journal, id record.VolumeID) (*journal.Log, datadir.Home, error) {
	if has, err := j.Has(id); err == nil && !has {
		return nil, datadir.Home{}, nil
	}
	log, err := j.Log(id)
	if log == nil { // a log with a damaged end still has its metadata
		return nil, datadir.Home{}, err
	}
	home, ok, err := datadir.LoadHome(log)
	if !ok || err != nil {
		return nil, datadir.Home{}, err
	}
	return log, home, nil
}

// HomeOf returns the id of the store that has a volume's logs. It reads only the data directory.
func (s *Set) HomeOf(id record.VolumeID) (string, error) {
	_, home, err := homeIn(s.Data.Journal, id)
	return home.Store, err
}

// Of returns the store that has a volume's logs.
func (s *Set) Of(id record.VolumeID) (*Store, error) {
	home, err := s.HomeOf(id)
	if err != nil {
		return nil, err
	}
	return s.ByID(home)
}
