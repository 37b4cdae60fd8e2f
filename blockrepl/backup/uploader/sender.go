package uploader

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the archiver's rounds. Does: saves requests to the store whose answers the cluster already knows. A
// server that does not send asks the sender where the archive ends. Goes to: archiver.go.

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
	// LocksShared is set unless the server runs release 0.5.0, which does not lock what a clone shares with its origin.
	LocksShared bool `json:"locks_shared,omitempty"`
}

// Progress returns how far this server has sent the volume id to the archive. Other servers call it through
// Cluster.AskProgress.
func (s *Service) Progress(id record.VolumeID) (p Progress) {
	p.LocksShared = true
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
