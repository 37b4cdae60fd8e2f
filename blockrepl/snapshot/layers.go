package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: incoming.go. Does: keeps the layers, which are the contents of snapshots that came from other servers, in
// a log of their own. It also tracks which snapshots depend on damaged records. Goes to: the views.
//
// Snapshots are fetched newest first and are dropped oldest first. So this log frees space at its end, whereas the log
// of old contents frees it at its start.

// fetchedBase is the record number after which the log of fetched contents begins. A record number therefore shows
// which of the store's two logs holds the record.
const fetchedBase record.Seq = 1 << 62

// damageMax bounds the list of damaged records that waits for Tidy to mark their snapshots. A record that does not fit
// is found again by the next read.
const damageMax = 64

// layer describes a stored snapshot that was fetched from another server or compacted. It holds the snapshot's blocks
// wherever they may differ from the volume's later state after record Through.
type layer struct {
	Seq     record.Seq `json:"seq"` // the sequence number of the snapshot
	Through record.Seq `json:"through"`
	// First and Last are the numbers of the layer's first and last record. The last record is a list of contents. First
	// also serves as the layer's id.
	First record.Seq `json:"first,omitempty"`
	Last  record.Seq `json:"last,omitempty"`
	Base  record.Seq `json:"base,omitempty"` // the id of the layer that this one builds on; 0: none
	// Compared is set if the layer's blocks were found by comparing the two states, and not from a record of the
	// writes. The layer then lacks the blocks that changed and changed back, and says nothing about the states between
	// Seq and Through.
	Compared bool `json:"compared,omitempty"`
}

// skips reports whether record number seq lies between the two ends of a layer that was made by comparing those ends.
// Such a layer cannot tell which blocks had changed by record seq.
func skips(list []layer, seq record.Seq) bool {
	return slices.ContainsFunc(list, func(l layer) bool { return l.Compared && l.Seq < seq && seq < l.Through })
}

// layerOf returns the index of the layer that holds record seq.
func layerOf(ascending []layer, seq record.Seq) (int, bool) {
	i, _ := slices.BinarySearchFunc(ascending, seq, func(l layer, seq record.Seq) int { return cmp.Compare(l.Last, seq) })
	return i, i < len(ascending) && ascending[i].First <= seq
}

// chain returns the layer with id first, followed by all the layers that it builds on. The oldest snapshot's layer
// comes first.
func (s *snapshots) chain(first record.Seq) []layer { return s.chainBefore(first, present.Seq) }

// chainBefore is like chain, but stops before the first layer whose snapshot is at or above sequence number until.
func (s *snapshots) chainBefore(first, until record.Seq) (list []layer) {
	for first != 0 {
		i, ok := layerOf(s.Layers, first)
		if !ok || s.Layers[i].Base >= first || s.Layers[i].Seq >= until {
			break
		}
		list = append(list, s.Layers[i])
		first = s.Layers[i].Base
	}
	return list
}

// prune drops what no snapshot needs: an incoming snapshot that is no longer wanted, and unused layers.
func (s *snapshots) prune() {
	if a := s.Incoming; a != nil {
		i := slices.IndexFunc(s.List, func(b Snapshot) bool { return b.Seq == a.Seq })
		if i < 0 || s.List[i].Partial && !slices.ContainsFunc(s.Missing, s.List[i].Same) {
			s.Incoming = nil
		}
	}
	if s.Incoming == nil && slices.ContainsFunc(s.List, isPartial) {
		s.List = slices.DeleteFunc(slices.Clone(s.List), isPartial)
	}
	if len(s.Layers) == 0 {
		return
	}
	used := map[record.Seq]bool{}
	for _, b := range s.List {
		used[b.Layer] = true
	}
	if s.Incoming != nil {
		used[s.Incoming.Base] = true
	}
	for _, l := range slices.Backward(s.Layers) {
		used[l.Base] = used[l.Base] || used[l.First]
	}
	s.Layers = slices.DeleteFunc(slices.Clone(s.Layers), func(l layer) bool { return !used[l.First] })
}

func isPartial(b Snapshot) bool { return b.Partial }

// fetchedRange returns the first and the last record in the log of fetched contents that the layers and the incoming
// snapshot need, or zeroes.
func (s *snapshots) fetchedRange() (first, last record.Seq) {
	if n := len(s.Layers); n > 0 {
		first = s.Layers[0].First
		last = s.Layers[n-1].Last
	}
	if a := s.Incoming; a != nil && a.First != 0 {
		first = cmp.Or(first, a.First)
		last = a.Last
	}
	return first, last
}

// logOf returns the log that holds record seq: that of fetched contents, or that of old contents saved here.
func (p *Store) logOf(seq record.Seq) *journal.Log {
	if seq > fetchedBase {
		return p.fetched.Load()
	}
	return p.log.Load()
}

// loadFetched opens the log of fetched contents. If it has lost records, the snapshots that need it are dropped.
func (p *Store) loadFetched() error {
	if p.o.Fetched == nil {
		return nil
	}
	log, err := p.o.Fetched()
	if err != nil {
		return fmt.Errorf("open the log of fetched snapshot contents: %w", err)
	}
	p.fetched.Store(log)
	if first, last := p.snapshots.fetchedRange(); first == 0 || log.First() <= first && last <= log.Last().Seq {
		return nil
	}
	var gone, kept []Snapshot
	for _, b := range p.snapshots.List {
		if b.Layer != 0 {
			gone = append(gone, b)
		} else {
			kept = append(kept, b)
		}
	}
	p.change(func() {
		p.snapshots.List = kept
		p.snapshots.Incoming = nil
	})
	p.reportGone(gone, "its old contents are damaged")
	return p.store(nil)
}

// freeFetched frees the records in the log of fetched contents that lie before the first layer or after the last. The
// list of snapshots must have been stored first.
func (p *Store) freeFetched() {
	log := p.fetched.Load()
	if log == nil || log.Bytes() == 0 || p.snapshots.Incoming != nil || p.Shelved() {
		return
	}
	before := log.Bytes()
	first, last := p.snapshots.fetchedRange()
	var err error
	if first == 0 {
		first = log.Last().Seq + 1
	} else if last < log.Last().Seq {
		err = p.cutFetched(log, last)
	}
	if err = errors.Join(err, log.Trim(first-1)); err != nil {
		p.o.Logger.Warn("unused contents of snapshots are not freed yet, and keep taking disk space", "err", err)
	}
	p.space.Load().Freed(before - log.Bytes())
}

func (p *Store) cutFetched(log *journal.Log, last record.Seq) error {
	pos, err := log.Position(last)
	if err != nil {
		return err
	}
	w, err := log.Write(journal.Batch{Cut: &journal.Cut{After: pos}, Urgent: true})
	if err == nil {
		p.pending = append(p.pending, w)
	}
	return err
}

// addLayers adds the contents of the layers in chain to the view's map. They take precedence over the old contents that
// were saved on this server.
func (v *View) addLayers(chain []layer) error {
	for _, l := range chain {
		if v.until != nil && l.Seq >= v.until.Seq {
			break
		}
		for at := l.Last; at >= l.First; {
			before, list, err := v.p.list(at)
			if err != nil {
				return err
			}
			found := make([]piece, len(list))
			for i, c := range list {
				found[i] = c.piece
				v.plainBytes.Add(c.plainBytes())
			}
			at = before
			if v.where.add(found...) {
				v.move(&v.where)
			}
		}
		v.layers = append(v.layers, l)
	}
	slices.Reverse(v.layers)
	return nil
}

// precedes reports whether the bytes of piece e were first overwritten before snapshot b was taken, or may have been.
func (v *View) precedes(e piece, b *Snapshot) bool {
	if i, ok := layerOf(v.layers, e.Seq); ok {
		return v.layers[i].Seq < b.Seq
	}
	return e.Seq <= b.After
}

// isDamage reports whether err means that a record of old contents is unusable for good.
func isDamage(err error) bool {
	_, corrupt := errors.AsType[*journal.CorruptError](err)
	return corrupt || errors.Is(err, ErrLost) || errors.Is(err, record.ErrCorrupt)
}

// suspect notes that record seq of the old contents is damaged, if err means damage. markDamaged later marks the
// snapshots that need the record. suspect does not take changeLock, because readers call it.
func (p *Store) suspect(seq record.Seq, err error) {
	if !isDamage(err) {
		return
	}
	p.checkedClean.Store(false)
	p.change(func() {
		if len(p.damage) < damageMax && !slices.Contains(p.damage, seq) {
			p.damage = append(p.damage, seq)
		}
	})
}

// markDamageOfStart marks the snapshots that need a record which the journal found damaged when it opened a log.
func (p *Store) markDamageOfStart() {
	for _, log := range []*journal.Log{p.log.Load(), p.fetched.Load()} {
		if log == nil {
			continue
		}
		for _, damage := range log.Damage() {
			p.suspect(damage.Seq, damage)
		}
		p.markDamaged()
	}
}

// markDamaged marks as damaged the snapshots that may need a record noted by suspect, so that they are fetched again
// from another server.
func (p *Store) markDamaged() {
	p.change(func() {
		for _, seq := range p.damage {
			p.unstored = p.snapshots.damage(seq) || p.unstored
		}
		p.damage = nil
	})
}

// damage marks as damaged the snapshots that may need record seq, and reports whether any was not marked before.
func (s *snapshots) damage(seq record.Seq) (changed bool) {
	hit := map[record.Seq]bool{}
	for _, l := range s.Layers {
		hit[l.First] = l.First <= seq && seq <= l.Last || hit[l.Base]
	}
	needs := func(after, layer record.Seq) bool { return hit[layer] || after < seq && seq < fetchedBase }
	s.List = slices.Clone(s.List)
	for i := range s.List {
		if b := &s.List[i]; !b.Damaged && needs(b.After, b.Layer) {
			b.Damaged = true
			changed = true
		}
	}
	if a := s.Incoming; a != nil && !a.Damaged && needs(a.After, a.Base) {
		a.Damaged = true
		changed = true
	}
	return changed
}
