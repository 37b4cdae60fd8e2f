package snapshot

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: snapshots that this server drops or cannot take, and the lists of other servers. Does: remembers
// the named snapshots whose content is not here, until they are removed or expire. Goes to: package transfer, which
// fetches them or reports their loss.

// Inventory is one server's knowledge of a volume's named snapshots. Both lists ascend by number.
type Inventory struct {
	Have    []Snapshot `json:"have,omitempty"`
	Missing []Snapshot `json:"missing,omitempty"`
	// Ended lists the numbers of those that ended without a record, by their retention or the limit on their
	// count. A server that was away meanwhile still has them.
	Ended []record.Seq `json:"ended,omitempty"`
	// Edits counts the changes of the list of names since the start; see Adopt.
	Edits uint64 `json:"-"`
}

// Same reports whether b and o are one snapshot. After a split brain a number alone may name two.
func (b Snapshot) Same(o Snapshot) bool {
	return b.Seq == o.Seq && b.Time == o.Time && b.Name == o.Name
}

// bare returns b without the fields that concern only the server that has it.
func (b Snapshot) bare() Snapshot {
	b.After = 0
	b.Layer = 0
	b.Back = 0
	b.Partial = false
	b.Damaged = false
	b.Lost = false
	return b
}

// Inventory returns the named snapshots that this server knows of.
func (p *Store) Inventory() Inventory {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Inventory{
		Have:    slices.DeleteFunc(slices.Clone(p.snapshots.List), func(b Snapshot) bool { return b.Partial || b.Automatic() }),
		Missing: slices.Clone(p.snapshots.Missing), Ended: slices.Clone(p.snapshots.Ended), Edits: p.edits,
	}
}

// Lacks reports whether a named snapshot is missing or damaged here.
func (p *Store) Lacks() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.snapshots.Missing) > 0 || slices.ContainsFunc(p.snapshots.List, func(b Snapshot) bool { return b.Damaged && !b.Automatic() })
}

// Adopt notes the unknown ones among another server's snapshots as missing, takes over newer holds, and drops those
// that have ended there. That server must have applied every record that this one had when Inventory returned edits.
// Adopt returns false if a record has changed the list since, because it may have removed one of them.
func (p *Store) Adopt(named []Snapshot, ended []record.Seq, edits uint64) (bool, error) {
	p.changeLock <- struct{}{}
	defer p.leave()
	news, over := p.snapshots.news(named, ended)
	holds := p.snapshots.newerHolds(named)
	if len(news)+len(over)+len(holds) == 0 {
		return true, nil
	}
	if err := p.makeLog(); err != nil {
		return false, err
	}
	current := false
	p.change(func() {
		current = p.edits == edits
		if !current {
			return
		}
		p.idle.Store(false) // before the next removal looks at it
		p.snapshots.List = slices.DeleteFunc(slices.Clone(p.snapshots.List), func(b Snapshot) bool { return slices.ContainsFunc(over, b.Same) })
		for _, b := range news {
			p.snapshots.miss(b)
		}
		for _, b := range holds {
			p.snapshots.setHold(b.Hold, b.HoldSeq, b.Same)
		}
	})
	if !current {
		return false, nil
	}
	p.reportGone(over, timeOver)
	if err := p.storeAndForget(); err != nil {
		return false, err
	}
	return true, p.settle()
}

// NoteLost records whether the loss of a missing snapshot has been reported, and returns whether that is a change.
func (p *Store) NoteLost(b Snapshot, lost bool) (changed bool) {
	p.changeLock <- struct{}{}
	defer p.leave()
	i := slices.IndexFunc(p.snapshots.Missing, b.Same)
	if i < 0 || p.snapshots.Missing[i].Lost == lost {
		return false
	}
	p.change(func() {
		p.snapshots.Missing[i].Lost = lost
		p.unstored = true
	})
	return true
}

// news returns the snapshots of another server that are unknown here, and the known ones that have ended there.
// A hold outranks an end: a server may have expired the snapshot before it applied the hold, or may run 0.3.0.
func (s *snapshots) news(named []Snapshot, ended []record.Seq) (news, over []Snapshot) {
	names := map[string]bool{}
	theirs := setOf(ended)
	ours := setOf(s.Ended)
	_, goesBack := s.back()
	for _, b := range slices.Concat(s.List, s.Missing) {
		names[b.Name] = true
		if theirs[b.Seq] && !b.Partial && !b.Held() && !goesBack {
			over = append(over, b)
		}
	}
	for _, b := range named {
		if !names[b.Name] && (!ours[b.Seq] || b.Held()) && !b.Automatic() {
			names[b.Name] = true
			news = append(news, b)
		}
	}
	return news, over
}

func setOf(list []record.Seq) map[record.Seq]bool {
	set := make(map[record.Seq]bool, len(list))
	for _, seq := range list {
		set[seq] = true
	}
	return set
}

// miss notes that the content of b is not here.
func (s *snapshots) miss(b Snapshot) {
	s.Missing = insert(slices.DeleteFunc(s.Missing, func(o Snapshot) bool { return o.Name == b.Name }), b.bare())
	s.Missing = s.Missing[max(0, len(s.Missing)-snapshotsMax):]
}

// end notes that b has ended without a record.
func (s *snapshots) end(b Snapshot) {
	s.Missing = slices.DeleteFunc(s.Missing, b.Same)
	s.Ended = append(s.Ended[max(0, len(s.Ended)+1-snapshotsMax):], b.Seq)
}

// insert returns a copy of list with b at its place.
func insert(list []Snapshot, b Snapshot) []Snapshot {
	i, _ := slices.BinarySearchFunc(list, b.Seq, func(o Snapshot, seq record.Seq) int { return cmp.Compare(o.Seq, seq) })
	return slices.Insert(slices.Clone(list), i, b)
}

// takeMixed notes a snapshot that is taken while the image is being copied from another server.
func (p *Store) takeMixed(b Snapshot) error {
	p.setSince(blocks{}) // as in Take
	if b.Automatic() {
		p.reportGone([]Snapshot{b}, "the image was being copied from another server when the snapshot was taken")
	} else if b.Seq > p.snapshots.Passed {
		p.change(func() {
			p.snapshots.Passed = b.Seq
			if !p.snapshots.holds(b.Name) {
				p.snapshots.miss(b)
			}
		})
		p.owed = true
	}
	return p.settle()
}

// reportGone reports snapshots that were dropped without a command, and notes the named ones as ended or missing.
// The caller stores that.
func (p *Store) reportGone(gone []Snapshot, why string) {
	p.change(func() {
		for _, b := range gone {
			switch {
			case b.Automatic() || b.Partial:
			case why == timeOver || why == tooMany:
				p.snapshots.end(b)
			default:
				p.snapshots.miss(b)
			}
		}
	})
	p.tellGone(gone, why)
}

// tellGone calls Options.Gone. Automatic snapshots expire routinely, so it reports only the first of a series that
// is dropped early.
func (p *Store) tellGone(gone []Snapshot, why string) {
	for i := range gone {
		if gone[i].Partial {
			continue
		}
		if gone[i].Automatic() {
			warned := p.warned
			p.warned = why != timeOver
			if warned || !p.warned {
				continue
			}
		}
		p.o.Gone(&gone[i], why)
	}
}
