package stores

import (
	"cmp"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the opening of a copy that has an anchor. Does: compares the log in the store with the anchor, gives it the
// votes that it has missed, and replaces it if it is lost. Goes to: the volume, which loads its state from that log.

// Copy is a copy's log, ready to be loaded.
type Copy struct {
	Store  *Store
	Log    *journal.Log
	Anchor *Anchor // nil in the data directory
	// Loss is set if the saved state has just become distrusted, and gives the reason.
	Loss string
}

// Detached returns the state with which a copy runs on its anchor. The log seems to be trimmed up to its last known end,
// because the peers would take a shorter one for a loss of promises (rule M10).
func (s *Set) Detached(anchor *journal.Log) (saved.Start, error) {
	start, err := datadir.LoadState(anchor)
	if err != nil {
		return start, err
	}
	home, _, err := datadir.LoadHome(anchor)
	start.Last = home.Last
	mark := s.o.Data.HighWater.Get(anchor.Volume())
	if mark.Following == home.Vote.Following && mark.Durable.Seq > start.Last.Seq { // a witness may follow a later epoch by now
		start.Last = mark.Durable
	}
	if start.Hard.Promised.Less(mark.Promised) {
		start.DistrustReason = fmt.Sprintf("the journal promised epoch (a master's term) %s, the marks file remembers a promise of %s", start.Hard.Promised, mark.Promised)
	}
	start.First = start.Last.Seq + 1
	if start.Last.Seq > 0 {
		start.Sums = []uint64{start.Last.Sum}
	}
	return start, err
}

// Resume returns the log that an anchor names. Both have the same vote afterwards.
func (s *Set) Resume(anchor *journal.Log) (c Copy, err error) {
	kept, err := s.Detached(anchor)
	if err != nil {
		return c, err
	}
	home, _, _ := datadir.LoadHome(anchor) // Detached has read it
	if c.Store, err = s.ByID(home.Store); err != nil {
		return c, err
	}
	if c.Log, err = c.Store.Journal.Log(anchor.Volume()); err != nil {
		return c, err
	}
	owner, err := datadir.LoadOwner(c.Log)
	if err != nil {
		return c, err
	}
	if c.Anchor, err = s.newAnchor(c.Store, c.Log); err != nil {
		return c, err
	}
	own := c.Anchor.state
	if own.Hard.State.IsZero() {
		return s.Replace(c.Store, kept, "the store of disk "+c.Store.Disk+" has lost the copy's log")
	}
	loss := lossOf(&home, &own.Hard, c.Log.Last())
	if owner != s.o.Data.Identity.Incarnation {
		loss = "was used by another data directory"
	} else if loss != "" && s.isTrustedWitness(&kept.Hard) && own.Hard.State.Compare(&kept.Hard.State.Roster) <= 0 {
		return s.Replace(c.Store, kept, loss) // the anchor has all its votes, so only its old image is in doubt
	}
	c.Store.EndTransit(c.Log) // a crash may have interrupted a move
	votedDetached := datadir.VoteOf(&kept.Hard) != home.Vote
	if loss == "" && !votedDetached {
		c.Anchor.home, c.Anchor.sizeBytes, c.Anchor.inherited = home, kept.ClientMap.Size, true
		return c, c.Anchor.Note(&saved.Store{}, c.Log.Last()) // a crash may have left the store ahead
	}
	own.Hard, own.Memory = mergeVotes(own.Hard, &kept.Hard), kept.Memory
	if loss != "" {
		c.Loss = distrust(&own.Hard, "the store of disk "+c.Store.Disk+" "+loss)
	}
	if err := write(c.Log, journal.Batch{Meta: datadir.StateOps(&own)}); err != nil {
		return c, err
	}
	c.Anchor, err = s.Commit(c.Store, c.Log)
	return c, err
}

// lossOf describes how a log with the state h and the end last falls short of what its store had synced when home was
// written, or returns "". The high-water marks cover the records since.
func lossOf(home *datadir.Home, h *saved.Hard, last record.Pos) string {
	was, now := home.Vote, datadir.VoteOf(h)
	switch {
	case now.Promised.Less(was.Promised), now.Following.Less(was.Following), cmp.Or(now.Epoch.Compare(was.Epoch), cmp.Compare(now.Roster, was.Roster)) < 0:
		return "went back in time: it lacks a vote that the data directory remembers"
	case now.Life != was.Life && !now.Distrusted && !now.Resyncing:
		return "went back in time: it dates from before a loss of data"
	case now.Following == was.Following && !now.Resyncing && last.Seq < home.Last.Seq:
		return fmt.Sprintf("went back in time: the copy's log ends at record number %d, the data directory remembers %d", last.Seq, home.Last.Seq)
	}
	return ""
}

// mergeVotes returns the state own of a log, with the votes of its anchor. Whatever only the log has was never revealed to
// a peer.
func mergeVotes(own saved.Hard, anchor *saved.Hard) saved.Hard {
	if own.Promised.Less(anchor.Promised) {
		own.Promised = anchor.Promised
	}
	if own.Following.Less(anchor.Following) { // a witness follows each epoch whose roster it accepts
		own.Following = anchor.Following
	}
	if own.State.Compare(&anchor.State.Roster) < 0 {
		own.State = anchor.State
	}
	own.Life, own.Vow, own.Lease = anchor.Life, anchor.Vow, max(own.Lease, anchor.Lease)
	if datadir.VoteOf(anchor).AwaitsResync { // a witness replaces its distrust by this mark
		own.Resync, own.DistrustReason = &saved.Resync{}, ""
	}
	own.DistrustReason = cmp.Or(own.DistrustReason, anchor.DistrustReason)
	return own
}

// distrust marks h as distrusted, and returns why unless it was distrusted before.
func distrust(h *saved.Hard, why string) (loss string) {
	if h.DistrustReason != "" {
		return ""
	}
	h.DistrustReason = why
	return why
}

func (s *Set) isTrustedWitness(h *saved.Hard) bool {
	m, _ := h.State.Member(s.o.Data.Identity.Server)
	return m.Role == roster.Witness && h.DistrustReason == ""
}

// Replace gives a copy that has lost its log an empty one in st, with the votes of its detached state. The copy needs a
// resync. A witness keeps the end of its old log, and so its incarnation.
func (s *Set) Replace(st *Store, kept saved.Start, why string) (Copy, error) {
	h := &kept.Hard
	h.Image = nil
	loss := ""
	if s.isTrustedWitness(h) {
		h.Resync = &saved.Resync{}
	} else {
		loss = distrust(h, why)
		if h.Resync != nil {
			h.Resync = &saved.Resync{}
		}
		h.Checkpoint, h.Match = 0, 0
		kept.Last, kept.ClientMap = record.Pos{}, writers.ClientMap{Size: kept.ClientMap.Size}
	}
	c, err := s.Start(st, &kept)
	c.Loss = loss
	return c, err
}

// Start durably gives a copy a log without records in st, which has the given state and begins after state.Last. It deletes
// what st had of the volume.
func (s *Set) Start(st *Store, state *saved.Start) (c Copy, err error) {
	id := state.Hard.State.UUID
	defer st.holds.add(id)()
	if err := st.Drop(id); err != nil {
		return c, err
	}
	c.Store = st
	if c.Log, err = st.Journal.Log(id); err != nil {
		return c, err
	}
	meta := append(datadir.StateOps(state), datadir.HomeOp(nil))
	if !st.IsData() { // the anchor may name st already, and Resume distrusts a log without an owner
		meta = append(meta, s.ownerOp())
	}
	err = write(c.Log, journal.Batch{Reset: &state.Last, Meta: meta})
	if err == nil && !st.IsData() {
		c.Anchor, err = s.Commit(st, c.Log)
	}
	return c, err
}
