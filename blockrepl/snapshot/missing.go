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
	// Ended lists the sequence numbers of the snapshots that this server dropped without a record that removes them,
	// because they expired. A server that was away meanwhile still has those snapshots.
	Ended []record.Seq `json:"ended,omitempty"`
	// Edits counts the records and resets that may have changed the list of snapshots since the server started. Adopt
	// uses it to detect a concurrent change.
	Edits uint64 `json:"-"`
}

// Same reports whether b and o are the same snapshot. It compares more than the sequence number, because after a split
// brain two snapshots may have one number.
func (b Snapshot) Same(o Snapshot) bool {
	return b.Seq == o.Seq && b.Time == o.Time && b.Name == o.Name
}

// bare returns b without the fields that describe how one server stores it.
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

// Lacks reports whether the content of any named snapshot is missing or damaged on this server.
func (p *Store) Lacks() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.snapshots.Missing) > 0 || slices.ContainsFunc(p.snapshots.List, func(b Snapshot) bool { return b.Damaged && !b.Automatic() })
}

// Adopt merges another server's inventory into this one's. It notes the unknown snapshots in named as missing, takes
// over newer holds, and drops the snapshots in ended. The other server must have applied every record that this server
// had applied when Inventory returned edits. Adopt changes nothing and returns false if a record has changed the list
// since, because that record may have removed one of the snapshots in named.
func (p *Store) Adopt(named []Snapshot, ended []record.Seq, edits uint64) (bool, error) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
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
		p.idle.Store(false) // Clear idle now, because the next removal of a snapshot is skipped while the store is idle.
		p.snapshots.List = slices.DeleteFunc(slices.Clone(p.snapshots.List), func(b Snapshot) bool { return slices.ContainsFunc(over, b.Same) })
		for _, b := range news {
			p.snapshots.miss(b)
		}
		for _, b := range holds {
			p.snapshots.setHold(b.Hold, b.AdminHold, b.HoldSeq, b.Same)
		}
	})
	if !current {
		return false, nil
	}
	p.reportGone(over, timeOver)
	if err := p.storeAndTrim(); err != nil {
		return false, err
	}
	return true, p.awaitDurable()
}

// ListUnknown reports whether this server may lack snapshots without knowing it.
func (p *Store) ListUnknown() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.snapshots.ListUnknown
}

// SetListUnknown durably sets what ListUnknown reports. If the write fails, Tidy repeats it.
func (p *Store) SetListUnknown(unknown bool) {
	if p.ListUnknown() == unknown {
		return
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	p.change(func() { p.snapshots.ListUnknown = unknown })
	err := p.makeLog()
	if err == nil {
		p.owed = true
		err = p.awaitDurable()
	}
	p.report(err)
}

// NoteLost records whether the loss of a missing snapshot has been reported, and returns whether that is a change.
func (p *Store) NoteLost(b Snapshot, lost bool) (changed bool) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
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

// news returns the snapshots of another server that are unknown here, and the known snapshots that have expired
// there. A held snapshot never counts as expired, because a server may have expired it before it applied the
// hold.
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

// miss adds b to the missing snapshots, whose content this server lacks.
func (s *snapshots) miss(b Snapshot) {
	s.Missing = insert(slices.DeleteFunc(s.Missing, func(o Snapshot) bool { return o.Name == b.Name }), b.bare())
}

// end notes that b has expired, without a record that removes it. See Inventory.Ended.
func (s *snapshots) end(b Snapshot) {
	s.Missing = slices.DeleteFunc(s.Missing, b.Same)
	s.Ended = append(s.Ended[max(0, len(s.Ended)+1-snapshotsMax):], b.Seq)
}

// insert returns a copy of list, which ascends by sequence number, with b inserted in order.
func insert(list []Snapshot, b Snapshot) []Snapshot {
	i, _ := slices.BinarySearchFunc(list, b.Seq, func(o Snapshot, seq record.Seq) int { return cmp.Compare(o.Seq, seq) })
	return slices.Insert(slices.Clone(list), i, b)
}

// takeMixed handles a snapshot that is taken while the image is inconsistent, because it is being copied from another
// server. A named snapshot is noted as missing, so that it is fetched later. An automatic one is reported as gone.
func (p *Store) takeMixed(b Snapshot) error {
	p.setSince(blocks{}) // as in Take, blocks must be saved again after any snapshot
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
	return p.awaitDurable()
}

// reportGone reports snapshots that were dropped without a command. It notes each named one as ended if it expired,
// and as missing otherwise. The caller must store the list of snapshots afterwards.
func (p *Store) reportGone(gone []Snapshot, why string) {
	p.change(func() {
		for _, b := range gone {
			switch {
			case b.Automatic() || b.Partial:
			case why == timeOver:
				p.snapshots.end(b)
			default:
				p.snapshots.miss(b)
			}
		}
	})
	p.tellGone(gone, why)
}

// tellGone calls Options.Gone for the dropped snapshots. It skips automatic snapshots that have expired, which is
// routine. Of a series of automatic snapshots that are dropped early, it reports only the first.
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
