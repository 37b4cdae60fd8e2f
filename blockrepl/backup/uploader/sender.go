package uploader

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a job of its own on each in-sync server, so that a store that hangs does not delay it. Does: learns which
// server the master has named as the sender, and fetches that server's Progress. Goes to: archiver.go and describe.go,
// which use the store only on the sender, and the status of the other servers.

// askEvery is how often a server asks even if the archive has everything, because the sender's audits go on.
const askEvery = 10 * time.Minute

// Progress is what a server tells the others about a volume's archive.
type Progress struct {
	Archive  string           `json:"archive,omitempty"` // "" if the server does not send the volume
	Timeline archive.Timeline `json:"line"`
	Base     record.Pos       `json:"base"` // the position of the usable base (full backup); zero if there is none
	// NoBaseFor is for how long the server has certainly not been making a base. It is also set if the server does not send.
	NoBaseFor time.Duration  `json:"no_base_for,omitempty"`
	Proof     *archive.Proof `json:"proof,omitempty"`

	Sender record.ServerID `json:"sender,omitzero"` // as far as the server knows
	// Status is nil unless the server is the sender. The fields after it belong to it.
	Status  *client.ArchiveStatus `json:"status,omitempty"`
	Version archive.StateVersion  `json:"version,omitzero"`       // of the volume's settings, when Status was made
	Digest  uint64                `json:"digest,string,omitzero"` // see archive.HeartbeatEntry
	Covered []string              `json:"covered,omitempty"`      // the snapshots that the archive can restore
	Foreign bool                  `json:"foreign,omitempty"`      // the archive ends on another branch
	Suspect bool                  `json:"suspect,omitempty"`      // the server's image may be damaged
	Paused  bool                  `json:"paused,omitempty"`
	// Forgotten is the archive's last record if the volume may have forgotten it; see archive.Uploader.ForgottenEnd.
	Forgotten record.Pos `json:"forgotten,omitzero"`
	// Disowned lets the master refuse a restore of those records even if its journal no longer reaches back to them.
	Disowned archive.Disowned `json:"disowned,omitzero"`
}

// role is a server's part in sending a volume.
type role struct {
	job      *jobs.Job                       // runs roleStep
	sender   atomic.Pointer[record.ServerID] // nil while this server may not send
	named    atomic.Pointer[record.ServerID] // what the master has last called to say, until roleStep takes it
	tookOver atomic.Bool                     // the next round must forget what it knows of the archive
	hasNews  atomic.Bool                     // the next roleStep must have the other servers ask
	outdated atomic.Bool                     // the next roleStep must ask
	// heard is the last Progress of another sender. It is nil once this server has sent a round itself.
	heard     atomic.Pointer[Progress]
	forgotten atomic.Pointer[record.Pos] // see Progress.Forgotten

	// Only roleStep uses these fields.
	choice       choice
	last         Progress // the sender's last answer, even if that is this server
	asked        time.Time
	contradicted record.Pos // the end of the archive for which contradict has committed a record
}

// isSender reports whether this server is the volume's sender.
func (a *Archiver) isSender() bool {
	sender := a.role.sender.Load()
	return sender != nil && *sender == a.host.Self
}

// Progress answers another server's call of Cluster.AskProgress.
func (s *Service) Progress(q ProgressRequest) Progress {
	found, ok := s.archivers.Load(q.Volume)
	if !ok {
		return Progress{}
	}
	a := found.(*Archiver)
	if q.Names && !a.isSender() {
		a.role.named.Store(&a.host.Self)
		a.askSoon()
	}
	if q.News {
		a.askSoon()
	}
	return a.progress()
}

func (a *Archiver) askSoon() {
	a.role.outdated.Store(true)
	a.role.job.Wake()
}

// spreadNews has all servers fetch the sender's Progress, because it has changed without a record.
func (a *Archiver) spreadNews() {
	a.role.hasNews.Store(true)
	a.askSoon()
}

func (a *Archiver) progress() Progress {
	p := Progress{Sender: *cmp.Or(a.role.sender.Load(), new(record.ServerID))}
	timeline, seen := a.up.Timeline()
	if a.isSender() {
		p.Version = a.stateVersion()
		p.Status = a.report()
		p.Timeline, p.Proof, p.Foreign = timeline, a.up.Proof(), !a.up.Agrees()
		p.Suspect = a.v.Suspect()
		p.Paused = a.isPaused() && a.job.State().Failures == 0 // another server may still be able to audit and prune
		p.Covered = a.covered()
		p.Disowned = a.up.Disowned()
		p.Forgotten = *cmp.Or(a.role.forgotten.Load(), new(record.Pos))
		if entry, ok := a.heartbeatEntry(); ok {
			p.Digest = entry.Digest
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.makingBase {
		p.NoBaseFor = time.Since(a.noBaseSince)
	}
	if p.Status != nil && seen {
		p.Archive = a.o.Store.String()
	}
	if p.Status != nil && a.coversLocked(timeline) {
		p.Base = a.usable.At
	}
	return p
}

// roleStep finds out who sends the volume, and how far that server has got. On the master it names another sender if
// this one fails. A server whose master does not answer chooses in the same way by itself.
func (a *Archiver) roleStep(ctx context.Context) error {
	r := &a.role
	status, err := a.v.StatusSoon(ctx)
	if err != nil {
		return nil // the volume is busy or stopping; the next step asks again
	}
	if left := a.leftOut(); !maySend(&status) || left != "" && left != noBackup || a.v.State().Committed == 0 {
		r.choice = choice{}
		r.sender.Store(nil)
		r.heard.Store(nil)
		return nil
	}
	a.host.Service.archivers.Store(a.v.UUID(), a)
	changed := r.choice.among(senderOrder(&status))
	if named := r.named.Swap(nil); named != nil {
		r.choice.obey(*named, time.Now())
	} else if !r.outdated.Swap(false) && !changed && a.isSettled(&r.last) && time.Since(r.asked) < a.askEvery() {
		return nil
	}
	r.asked = time.Now()
	master := status.Config.Master()
	leads := master == a.host.Self
	chooses := leads || !a.askMaster(ctx, master)
	a.takeRole()
	r.last = a.askSender(ctx, leads)
	if chooses && r.choice.judge(judgeSender(&r.last), a.senderPatience(), time.Now()) {
		a.takeRole()
		r.last = a.askSender(ctx, leads)
	}
	if r.hasNews.Swap(false) {
		for _, id := range roster.Without(r.choice.order, a.host.Self) { // a server that misses the call asks within askEvery
			_, _ = a.host.Service.cluster.AskProgress(ctx, id, ProgressRequest{Volume: a.v.UUID(), News: true})
		}
	}
	if leads {
		return a.contradict(ctx, r.last.Forgotten)
	}
	return nil
}

func (a *Archiver) senderPatience() time.Duration { return senderWait + 2*a.o.Every }

func (a *Archiver) askEvery() time.Duration {
	return min(askEvery, cmp.Or(a.o.Audit, busyAudit)/2, a.o.Bases/2)
}

// isSettled reports whether p shows a backup that lacks nothing which this server knows of.
func (a *Archiver) isSettled(p *Progress) bool {
	st := p.Status
	if st == nil || st.LeftOut != a.leftOut() || a.stateVersion().IsAfter(p.Version) {
		return false
	}
	return st.LeftOut != "" || st.HasAll(uint64(a.v.State().Committed)) && st.Failure == "" && !st.Unproven && st.UnprovenSnapshot == "" && !p.Suspect
}

// askMaster adopts the sender that the master names, and reports whether it has named one.
func (a *Archiver) askMaster(ctx context.Context, master record.ServerID) bool {
	p, err := a.host.Service.cluster.AskProgress(ctx, master, ProgressRequest{Volume: a.v.UUID()})
	return err == nil && a.role.choice.obey(p.Sender, time.Now())
}

// takeRole publishes the chosen sender, and starts the work if that has become this server.
func (a *Archiver) takeRole() {
	r := &a.role
	sent := a.isSender()
	if !sent && r.choice.sender == a.host.Self {
		r.tookOver.Store(true)
		a.rereadDescription.Store(true)
		defer a.job.Wake()
		defer a.describer.Wake()
	}
	r.sender.Store(new(r.choice.sender))
}

// askSender returns the sender's Progress, which has no Status if the sender does not answer or has another archive. With
// names, the call tells that server that it is the sender.
func (a *Archiver) askSender(ctx context.Context, names bool) Progress {
	if a.isSender() {
		return a.progress()
	}
	p, err := a.host.Service.cluster.AskProgress(ctx, a.role.choice.sender, ProgressRequest{Volume: a.v.UUID(), Names: names})
	if err != nil || p.Status == nil || p.Status.Archive != a.o.Store.String() {
		return Progress{}
	}
	a.role.heard.Store(&p)
	a.up.Follow(p.Timeline, p.Foreign)
	a.up.AdoptProof(p.Proof)
	a.adoptTimers(p.Status)
	a.announceChange()
	return p
}

// contradict has the master commit an empty record if the archive ends with a record that the volume has forgotten. Only a
// committed record begins a branch, and an idle volume would never get one. A deposed master cannot commit the record.
func (a *Archiver) contradict(ctx context.Context, end record.Pos) error {
	if end.Seq <= a.v.State().Committed || end == a.role.contradicted {
		return nil
	}
	if err := a.v.CommitChecked(ctx, writers.NoCommand, nil); err != nil {
		return fmt.Errorf("begin a branch beside the archived writes that the volume has forgotten: %w", err)
	}
	a.role.contradicted = end
	return nil
}

// covered returns the names of the described snapshots that the archive can restore, as far as this server knows.
func (a *Archiver) covered() (names []string) {
	if heard := a.role.heard.Load(); heard != nil {
		return heard.Covered
	}
	described := cmp.Or(a.stored.Load(), new(archive.Description)).Snapshots
	timeline, _ := a.up.Timeline()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range described {
		if a.coverLocked(s, timeline) != restore.Uncovered {
			names = append(names, s.Name)
		}
	}
	return names
}
