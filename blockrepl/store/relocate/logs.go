package relocate

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sync/errgroup"
)

// Step 6 of a move (see doc.go): copies a copy's log, old contents, checksums and record of changes to another store.

// Progress paces a move, and counts its bytes.
type Progress struct {
	Gate    *pacer.Gate // may be nil
	Written *atomic.Int64
}

// Stores names a copy, the store that has its logs, and the store that is to get them.
type Stores struct {
	Set      *stores.Set
	Volume   record.VolumeID
	From, To *stores.Store
}

// Part is something of a copy that can be copied while it changes.
type Part interface {
	// Step durably copies about maxBytes, and estimates the bytes that are left.
	Step(maxBytes int64) (copied, left int64, err error)
	// Finish durably copies the rest, while nothing changes. Step and Finish may follow it.
	Finish() error
}

// Moved is a copy's logs in their new store.
type Moved struct {
	stores.Copy
	OldContents, Fetched *journal.Log
}

// ErrUndecided means that the data directory has failed during the commit. The next start uses one of the two stores, so
// both must stay as they are.
var ErrUndecided = errors.New("the data directory has failed while the copy changed its store")

// logMove is one attempt to bring a copy's logs to another store.
type logMove struct {
	Stores
	Progress
	records, oldContents, fetched logCopy
	files                         []Part
	anchor                        *stores.Anchor // set by finish, unless To is the data directory
}

// logCopy implements Part for one log.
type logCopy struct {
	*journal.Copier
	from, to *journal.Log
	damage   []*journal.CorruptError // the first records that were copied as damaged ones, and the last
}

// damageMax bounds logCopy.damage. A read or a scrub finds the other records.
const damageMax = 16

func (c *logCopy) noteDamage(d *journal.CorruptError) {
	c.damage = append(c.damage[:min(len(c.damage), damageMax-1)], d)
}

func (c *logCopy) begin(from, to *journal.Journal, id record.VolumeID) (err error) {
	if c.from, err = from.Log(id); err != nil {
		return err
	}
	if c.Copier, err = to.BeginCopy(c.from); err != nil {
		return err
	}
	c.to, err = to.Log(id)
	return err
}

func (c *logCopy) Finish() error {
	_, err := c.Copier.Finish()
	return err
}

func (c *logCopy) left() int64 { return max(0, c.from.Bytes()-c.to.Bytes()) }

// keep protects the volume's logs in both stores from the sweep.
func (s Stores) keep() (release func(), err error) {
	if s.From.ID == s.To.ID {
		return nil, fmt.Errorf("the copy's log is on disk %s already", s.To.Disk)
	}
	releaseNew, err := s.Set.Hold(s.To, s.Volume)
	if err != nil {
		return nil, err
	}
	releaseOld := s.From.Keep(s.Volume)
	return func() {
		releaseOld()
		releaseNew()
	}, nil
}

// begin replaces what an earlier attempt has left in the new store by empty logs, and marks the log as in transit.
func (m *logMove) begin() error {
	if err := m.To.Drop(m.Volume); err != nil {
		return err
	}
	if err := m.records.begin(m.From.Journal, m.To.Journal, m.Volume); err != nil {
		return err
	}
	if err := m.oldContents.begin(m.From.Snapshots, m.To.Snapshots, datadir.SnapshotLogID(m.Volume)); err != nil {
		return err
	}
	if err := m.fetched.begin(m.From.Snapshots, m.To.Snapshots, datadir.FetchedID(m.Volume)); err != nil {
		return err
	}
	m.oldContents.CarryDamage(m.oldContents.noteDamage)
	m.fetched.CarryDamage(m.fetched.noteDamage)
	if m.To.IsData() { // finish marks the log, because a recovery cannot use it from then on
		return nil
	}
	return stores.BeginTransit(m.records.from, m.From, m.To)
}

// sideParts returns all parts but the volume's own log.
func (m *logMove) sideParts() []Part { return append([]Part{&m.fetched, &m.oldContents}, m.files...) }

// checkSpace returns an error if the rest of the move would cost the new disk a named snapshot, or stop its writes.
func (m *logMove) checkSpace() error {
	need := m.oldContents.left() + m.fetched.left()
	if m.To.Journal == m.To.Snapshots { // a separate journal refuses records by itself
		need += m.records.left()
	}
	d := m.To.Reclaim.Disk()
	if lacks := need + d.Scarce() - d.Free; lacks > 0 {
		return lacksSpace(m.To.Disk, lacks)
	}
	return nil
}

func lacksSpace(disk string, bytes int64) error {
	return fmt.Errorf("disk %s lacks %s of free space for the copy's log and snapshots", disk, units.BytesInText(bytes))
}

// pass copies of each part as much as was left of it at its turn, and returns the bytes copied. around runs each step.
func (m *logMove) pass(ctx context.Context, around func(step func() error) error) (total int64, err error) {
	for _, p := range append(m.sideParts(), &m.records) {
		for due := int64(math.MaxInt64); due > 0; {
			portion := m.Gate.Portion(syncBytes)
			step := func() error {
				copied, left, err := p.Step(portion)
				due = min(due-max(1, copied), left)
				total += copied
				m.Written.Add(copied)
				return err
			}
			if err := errors.Join(context.Cause(ctx), m.To.Err(), m.checkSpace()); err != nil {
				return total, err
			}
			if err := m.Gate.Do(ctx, portion, func() error { return around(step) }); err != nil {
				return total, err
			}
		}
	}
	return total, nil
}

// finish makes the new store equal to the old one, except for what commit writes. The parts run together, so that they
// share the waits for the disk.
func (m *logMove) finish() error {
	var all errgroup.Group
	for _, p := range m.sideParts() {
		all.Go(p.Finish)
	}
	all.Go(m.finishRecords)
	if err := all.Wait(); err != nil || !m.To.IsData() {
		return err
	}
	return stores.BeginTransit(m.records.from, m.From, m.To)
}

func (m *logMove) finishRecords() (err error) {
	if m.To.IsData() { // Finish would replace the anchor, and so commit
		for due := m.records.from.Bytes() + 1; due > 0 && err == nil; {
			var copied, left int64
			copied, left, err = m.records.Step(syncBytes)
			due = min(due-max(1, copied), left)
		}
		return err
	}
	if err := m.records.Finish(); err != nil {
		return err
	}
	m.anchor, err = m.Set.Own(m.To, m.records.to)
	return err
}

// commit makes the new store the copy's, with one batch in the data directory. Nothing may have changed since finish began.
func (m *logMove) commit() (_ Moved, err error) {
	if m.To.IsData() {
		err = m.records.Finish()
	} else {
		err = m.anchor.Save(m.records.to.Last())
	}
	if err != nil && m.Set.Data.Journal.Err() != nil {
		err = fmt.Errorf("%w: %w", ErrUndecided, err)
	}
	return Moved{stores.Copy{Store: m.To, Log: m.records.to, Anchor: m.anchor}, m.oldContents.to, m.fetched.to}, err
}

// dropUnused deletes the copy from the store that it does not use after an attempt with that result. What cannot be deleted
// now goes with the store's next sweep. The log in use loses its mark first, because a recovery doubts a marked log that is alone.
func (m *logMove) dropUnused(result error) {
	switch {
	case result == nil:
		m.To.EndTransit(m.records.to)
		_ = m.From.Drop(m.Volume)
	case !errors.Is(result, ErrUndecided):
		if m.records.from != nil {
			m.From.EndTransit(m.records.from)
		}
		_ = m.To.Drop(m.Volume)
	}
}

// MoveStopped moves the logs of a volume that does not run. whileStopped runs a step while the volume can neither start nor
// be deleted, and returns an error instead if either has happened.
func MoveStopped(ctx context.Context, s Stores, p Progress, whileStopped func(step func() error) error) error {
	release, err := s.keep()
	if err != nil {
		return err
	}
	defer release()
	sums := s.From.Sums.MoveClosed(s.Volume, s.To.Sums)
	defer sums.Close()
	changes := s.From.Changes.MoveClosed(s.Volume, s.To.Changes)
	m := &logMove{Stores: s, Progress: p, files: []Part{sums, changes}}
	if err = whileStopped(m.begin); err == nil {
		_, err = m.pass(ctx, whileStopped)
	}
	unhold, _ := holdAll(context.WithoutCancel(ctx), []Writer{sums, changes}) // nothing else uses them
	defer unhold()
	return whileStopped(func() error {
		if err == nil {
			err = m.finish()
		}
		if err == nil {
			_, err = m.commit()
		}
		m.dropUnused(err)
		return err
	})
}
