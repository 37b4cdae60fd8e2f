package pointintime

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: moments.go and diff.go, with a time. Does: collects the times of snapshots and records, from which
// package stamps finds the record number that the time means. Goes to: the same files.

// A history may have millions of records, so only a sample of their times is checked for order.
const (
	sampleNear   = 2048 // records on each side of the requested time
	sampleSpread = 128  // records at even distances over the rest
)

// numberAt returns the number of the last record, up to last, that is dated at or before at, or 0. marks are this
// server's snapshots.
func numberAt(log *journal.Log, marks []snapshot.Snapshot, last record.Seq, at, now time.Time) (record.Seq, error) {
	if len(marks) == 0 {
		return 0, nil
	}
	s := sample{log: log, first: max(log.First(), marks[0].Seq+1), last: last}
	for _, b := range marks {
		s.list = append(s.list, stamps.Stamp{Seq: uint64(b.Seq), Time: time.Unix(0, b.Time)})
	}
	near := s.first + sampleNear
	if s.last > near+sampleNear {
		err := s.addSpread()
		if err == nil {
			near, err = s.search(at, now)
		}
		if err != nil {
			return 0, err
		}
	}
	if lo, hi := max(s.first, near-min(near, sampleNear)), min(s.last, near+sampleNear); lo <= hi {
		if err := log.Headers(lo, hi, s.add); err != nil {
			return 0, err
		}
	}
	return s.search(at, now)
}

// sample holds the times of snapshots, and of some of the records first..last.
type sample struct {
	log         *journal.Log
	first, last record.Seq
	list        []stamps.Stamp
}

// add adds a record's time to the sample. It ignores a record that changes neither content nor size, because a master
// makes such records before it has compared its clock with the others.
func (s *sample) add(h *record.Header) error {
	if h.Kind.ChangesImage() || h.Kind == record.KindResize {
		s.list = append(s.list, stamps.Stamp{Seq: uint64(h.Seq), Time: time.Unix(0, h.Time)})
	}
	return nil
}

func (s *sample) addSpread() error {
	for i := range record.Seq(sampleSpread + 1) {
		h, err := s.log.Header(s.first + (s.last-s.first)*i/sampleSpread)
		if err == nil {
			err = s.add(&h)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// search returns the number of the last record dated at or before at. It finds the two sampled times around at, and
// then bisects the records between them.
func (s *sample) search(at, now time.Time) (record.Seq, error) {
	slices.SortFunc(s.list, func(a, b stamps.Stamp) int { return cmp.Compare(a.Seq, b.Seq) })
	span, err := stamps.Place(s.list, at, now, client.FormatTime)
	found := record.Seq(span.Before)
	lo := max(found+1, s.first)
	hi := min(record.Seq(span.After-1), s.last)
	if err != nil || lo > hi {
		return found, err
	}
	n := sort.Search(int(hi-lo+1), func(i int) bool {
		h, e := s.log.Header(lo + record.Seq(i))
		err = cmp.Or(err, e)
		return e != nil || h.Time > at.UnixNano()
	})
	if n > 0 {
		found = lo + record.Seq(n) - 1
	}
	return found, err
}

// around returns the last readable snapshot at or before a moment, and the first at or after it. above is unnamed if
// there is none yet. list must come from SnapshotsAt for that moment.
func around(list *client.VolumeSnapshots, m client.Moment, now time.Time) (below, above client.Snapshot, err error) {
	lo := m.Seq
	hi := m.Seq
	if m.Seq == 0 {
		if lo, hi, err = placeAmong(list, m.Time, now); err != nil {
			return below, above, fmt.Errorf("volume %s has no certain moment of %s: %w", list.Volume, client.FormatTime(m.Time), err)
		}
	}
	at := m.String() // if lo is 0, no snapshot is early enough, and Find returns that error
	if lo != 0 {
		at = strconv.FormatUint(lo, 10)
	}
	below, err = list.Find(at, now)
	if i := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Seq >= hi }); i >= 0 {
		above = list.Snapshots[i]
	}
	return below, above, err
}

// placeAmong returns two record numbers between which the time at lies, with no snapshot between them. lo equals hi if
// at identifies one state exactly.
func placeAmong(list *client.VolumeSnapshots, at, now time.Time) (lo, hi uint64, err error) {
	if list.Disorder != "" {
		return 0, 0, peerError(list.Disorder)
	}
	var marks []stamps.Stamp
	for _, b := range list.Snapshots {
		marks = append(marks, stamps.Stamp{Seq: b.Seq, Time: b.Time})
	}
	span, err := stamps.Place(marks, at, now, client.FormatTime)
	if m := list.Moment; err != nil && m != nil { // the snapshots' times are out of order, but a server has found the state from its records
		return m.Seq, m.Seq, nil
	}
	for _, b := range marks {
		// Accept a snapshot whose time, cut to whole seconds, equals at, because times are printed in whole seconds.
		// Otherwise an operator who types a snapshot's printed time would get the snapshot before it, which may be days
		// older. A history that has every point in time makes this unnecessary.
		printed := b.Seq == span.After && b.Time.Truncate(time.Second).Equal(at) && !hasExact(list, at)
		if printed || b.Seq == span.Before && b.Time.Equal(at) && list.Moment == nil {
			return b.Seq, b.Seq, err
		}
	}
	return span.Before, span.After, err
}

// hasExact reports whether the history of some server has every moment from at on.
func hasExact(list *client.VolumeSnapshots, at time.Time) bool {
	for _, h := range list.History {
		if !h.ExactSince.IsZero() && !h.ExactSince.After(at) {
			return true
		}
	}
	return false
}

// peerError is the text of a stamps.ErrOutOfOrder that came in a list of snapshots.
type peerError string

func (e peerError) Error() string { return string(e) }
func (e peerError) Unwrap() error { return stamps.ErrOutOfOrder }
