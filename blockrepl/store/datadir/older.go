package datadir

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's metadata in the journal, as releases up to 0.4.0 wrote it. Does: reads it. Goes to: the opening of
// the volume. The next change stores today's format.

// Upkeep says what the release that last stored a volume's state has kept in step with the image. A release writes a seal
// beside the state for each part that it keeps, so the seal of any other part does not match.
type Upkeep struct {
	Snapshots bool // not by 0.1.0
	Sums      bool // not up to 0.2.0
	Changes   bool // not up to 0.4.0
}

// LoadUpkeep compares the seals with the state. The next save of the state erases the evidence.
func LoadUpkeep(l *journal.Log) (Upkeep, error) {
	hard, _, err := l.Meta(keyHard)
	matches := func(key string) bool {
		var seal []byte
		if err == nil {
			seal, _, err = l.Meta(key)
		}
		return bytes.Equal(seal, sealOf(hard))
	}
	u := Upkeep{Snapshots: matches(keySeal), Sums: matches(keySummed), Changes: matches(keyTracked)}
	return u, err
}

const keyVerify = "verify"

// LoadFinding reads into v what a verify (scrub) of release 0.2.0 has found. It returns false if nothing is stored.
func LoadFinding(l *journal.Log, v any) (bool, error) { return loadMeta(l, keyVerify, v) }

// state1 is a volume's replicated state in format version 1, which releases before 0.2.0 wrote.
type state1 struct {
	Number     uint64
	Epoch      record.Epoch
	InSync     []roster.Server
	Members    []record.ServerID
	Size       int64
	OnDegraded roster.OnDegraded
	Shared     bool
	Keep       int64
	UUID       record.VolumeID
	Name       string
	Forced     bool // the state was changed without a majority
	Overruled  record.Epoch
}

// hard1 is saved.Hard in format version 1, which releases before 0.2.0 wrote. It has only the fields that are still
// relevant.
type hard1 struct {
	State     state1
	Promised  record.Epoch
	Rivals    []record.Epoch
	Following record.Epoch
	History   []struct {
		Epoch record.Epoch
		First record.Pos
		Loss  bool
	}
	Checkpoint record.Seq
	Resync     *saved.Resync
	Proposed   *state1 // the newest change whose outcome its master may not have learned
	Match      record.Seq
	Vow        record.Epoch
	Lease      time.Duration
	Image      []saved.Sample
	Forgot     string
	Held       []record.ServerID
}

// hardOfVersion1 converts the state. All servers of a volume are upgraded together, in whatever state they are, and must
// derive the same roster from the same state. So the conversion uses nothing that only one server knew.
func hardOfVersion1(b []byte) (saved.Hard, error) {
	var old hard1
	if err := json.Unmarshal(b, &old); err != nil {
		return saved.Hard{}, err
	}
	st := &old.State
	if p := old.Proposed; p != nil && p.Epoch == st.Epoch && p.Number > st.Number {
		st = p // adopt the proposed state, which is safe because every commit waited for both the old and the proposed in-sync set
	}
	h := saved.Hard{
		State: st.convert(), Promised: old.Promised, Following: old.Following, Checkpoint: old.Checkpoint,
		Resync: old.Resync, Match: old.Match, Vow: old.Vow, Lease: old.Lease, Image: old.Image, DistrustReason: old.Forgot, KeptOut: old.Held,
	}
	for _, e := range old.Rivals { // any of these rival epochs may have begun, so promise the highest
		if h.Promised.Less(e) {
			h.Promised = e
		}
	}
	for _, l := range old.History {
		if l.First.Sum == 0 && l.First.Seq > 0 && l.Epoch != st.Epoch {
			continue // the epoch's first record never arrived
		}
		h.Epochs = append(h.Epochs, wire.EpochStart{Epoch: l.Epoch, First: l.First, Forced: l.Loss, Loss: l.Loss})
		if l.Loss && len(h.Epochs) > 1 && h.State.Overruled.Less(h.Epochs[len(h.Epochs)-2].Epoch) {
			h.State.Overruled = h.Epochs[len(h.Epochs)-2].Epoch
		}
	}
	return h, nil
}

// convert returns the version 1 state as a current state with a roster. Version 1 did not store the incarnation of an
// out-of-sync server, so such a server votes whatever its incarnation is. If an operator forced the in-sync servers to
// continue without a majority, only they vote.
func (s *state1) convert() wire.State {
	st := wire.State{UUID: s.UUID, Name: s.Name, Size: s.Size, Shared: s.Shared}
	if s.Epoch.IsZero() {
		return st
	}
	st.Roster = roster.Roster{
		Epoch: s.Epoch, Number: s.Number, InSync: s.InSync, Overruled: s.Overruled,
		Options: roster.Options{OnDegraded: s.OnDegraded, Keep: s.Keep},
	}
	for _, id := range s.Members {
		m := roster.Member{Server: roster.Server{ID: id}, Role: roster.Copy, Votes: !s.Forced}
		if i := slices.IndexFunc(s.InSync, func(in roster.Server) bool { return in.ID == id }); i >= 0 {
			m.Server = s.InSync[i]
			m.Votes = true
		}
		st.Members = append(st.Members, m)
	}
	if s.Forced {
		for _, in := range s.InSync {
			if in.ID == s.Epoch.Server {
				st.Forks = []roster.Fork{{ID: s.Epoch.Counter<<32 | s.Number, Server: in, Epoch: s.Epoch, Number: s.Number}}
			}
		}
	}
	return st
}
