package uploader

import (
	"context"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the archiver's rounds. Does: saves requests to the store whose answers the cluster already knows. A
// server that does not send asks the sender where the archive ends, and volumes wait for the base slot before they
// begin a base (full backup). Goes to: archiver.go.

// Progress is a sending server's view of a volume's archive.
type Progress struct {
	Archive  string           `json:"archive,omitempty"` // "" if the server does not send the volume
	Timeline archive.Timeline `json:"line"`
	Base     record.Pos       `json:"base"` // the position of the usable base (full backup); zero if there is none
	// NoBaseFor is for how long the server has certainly not been making a base. It is also set if the server does not send.
	NoBaseFor time.Duration `json:"no_base_for,omitempty"`
	// Proof is nil if the server runs release 0.5.0.
	Proof *archive.Proof `json:"proof,omitempty"`
	// Proving is set if a comparison is running or queued, and the last one has not failed.
	Proving bool `json:"proving,omitempty"`
}

// Progress returns how far this server has sent the volume id to the archive. Other servers call it through
// Cluster.AskProgress.
func (s *Service) Progress(id record.VolumeID) (p Progress) {
	found, ok := s.archivers.Load(id)
	if !ok {
		return p
	}
	a := found.(*Archiver)
	timeline, seen := a.up.Timeline()
	proofJob := a.proving.job.State()
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.makingBase {
		p.NoBaseFor = time.Since(a.noBaseSince)
	}
	if !seen || !a.status.Sends {
		return p
	}
	p.Archive = a.o.Store.String()
	p.Timeline = timeline
	p.Proof = a.up.Proof()
	p.Proving = proofJob.Busy && proofJob.Failures == 0 && a.proving.setback.Load() == nil
	if a.coversLocked(timeline) {
		p.Base = a.usable.At
	}
	return p
}

// firstSender returns the server that normally sends to the archive: the in-sync slave with the lowest ID, or else the
// master. It ignores that a suspect image lowers a server's rank.
func firstSender(status *replica.Status) (first record.ServerID) {
	master := status.Config.Master()
	first = master
	for _, m := range status.Config.InSync {
		if m.ID != master && (first == master || m.ID.Compare(first) < 0) {
			first = m.ID
		}
	}
	return first
}

// askSenderEvery is how often a server that does not send asks the sender, even if the volume is idle. Otherwise it
// would learn only at its daily audit that the sender has found the base (full backup) damaged. The alert waits for
// all servers to report that.
const askSenderEvery = 10 * time.Minute

// followSender asks the sending server where the archive ends, and reports whether it could adopt the answer. A server
// of 0.4.0 does not answer. If the sender's base has changed, followSender makes an audit due.
func (a *Archiver) followSender(ctx context.Context, now time.Time, sender record.ServerID) bool {
	a.askedSender = now
	if sender == a.host.Self {
		return false
	}
	p, err := a.host.Service.cluster.AskProgress(ctx, sender, a.v.UUID())
	a.proving.oldSender.Store(p.Archive != "" && p.Proof == nil)
	if err != nil || p.Archive != a.o.Store.String() || !a.up.Advance(p.Timeline) {
		return false
	}
	if own, _ := a.usableBase(); p.Base != own.At && p.Base != a.sendersBase {
		a.audited.time = time.Time{}
	}
	a.up.AdoptProof(p.Proof)
	if p.Proving {
		a.proving.neglected = time.Time{}
		a.proving.snapshotsNeglected = time.Time{}
	}
	a.sendersBase = p.Base
	return true
}

// baseSlots lets one volume at a time check whether its base (full backup) is still due, and only while the server is
// copying no base. That check needs an audit, which all waiting volumes would otherwise repeat in every round.
type baseSlots struct {
	mu      sync.Mutex // guards the fields below
	taken   bool
	waiting []*Archiver // oldest first
}

// takeBaseSlot reports whether the archiver a may begin a base (full backup) now. If so, the caller must call
// releaseBaseSlot. If not, a is queued, and offerBaseSlot wakes it later.
func (s *Service) takeBaseSlot(a *Archiver) bool {
	t := &s.baseSlots
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.taken && len(s.bases) < cap(s.bases) {
		t.taken = true
		return true
	}
	if !a.waitsForBase {
		t.waiting = append(t.waiting, a)
		a.waitsForBase = true
	}
	return false
}

func (s *Service) releaseBaseSlot() {
	s.baseSlots.mu.Lock()
	defer s.baseSlots.mu.Unlock()
	s.baseSlots.taken = false
}

// offerBaseSlot wakes the volume that has waited longest to begin a base (full backup), if the base slot is free. Every
// round calls it at its end.
func (s *Service) offerBaseSlot() {
	t := &s.baseSlots
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken || len(s.bases) == cap(s.bases) || len(t.waiting) == 0 {
		return
	}
	next := t.waiting[0]
	next.waitsForBase = false
	t.waiting = t.waiting[1:]
	next.job.Wake()
}
