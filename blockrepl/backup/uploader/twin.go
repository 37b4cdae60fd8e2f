package uploader

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each job that changes backups, and the server's heartbeat job. Does: guards the archive against two running
// machines with one identity, by the phases of twin_phase.go. Goes to: those jobs, the status and the proof.

// ErrBooted means that the server still listens for a running original. It is no failure.
var ErrBooted = errors.New("this machine has booted; its backups continue in about a minute, unless it is a copy of a machine that still runs")

var (
	errOriginal  = errors.New("another running server has this server's identity and uses the same archive, so this server makes no backups; stop the machine that is the copy, or cut it off from the archive's store")
	errListening = errors.New("the archive has writes that the volume does not have; this server gives them up in about a minute, unless it is a copy of a machine that still runs")
	errTwin      = errors.New("another running server has this server's identity and uses the same archive, so a restore may give its state; stop the copy of this machine, or cut it off from the archive's store")
)

// HostBoot returns the id of the host's present boot, or "" if the host does not tell.
func HostBoot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}

// guard holds the phase that all jobs of a server share.
type guard struct {
	mu      sync.Mutex // guards current
	current phase

	turn   chan struct{} // lock; held while CheckBoot reads; guards the fields below
	watch  archive.BootWatch
	answer error
	until  time.Time // when answer expires
}

func newGuard(boot string) *guard {
	g := &guard{turn: make(chan struct{}, 1)}
	if boot == "" {
		g.note(noOtherBoot)
	}
	return g
}

func (g *guard) phase() phase {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current
}

// note applies a sign, and returns the new phase.
func (g *guard) note(s sign) phase {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.current = g.current.after(s)
	return g.current
}

// phase returns the server's phase under the present settings.
func (s *Service) phase() phase {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.writer; w != nil && w.options == s.Options() {
		return w.guard.phase()
	}
	return unchecked
}

// CheckBoot returns nil if this server may change the archive of the settings o, and otherwise ErrBooted or the store's
// error.
func (s *Service) CheckBoot(ctx context.Context, o *Options) error {
	if s.cluster.Boot == "" {
		return nil
	}
	w := s.currentWriter()
	if w == nil || w.options != o { // the caller is about to adopt other settings
		return ErrBooted
	}
	g := w.guard
	if g.phase().uploads() {
		return nil
	}
	if err := clock.Take(ctx, g.turn); err != nil {
		return err
	}
	defer func() { <-g.turn }()
	if g.phase().uploads() || time.Now().Before(g.until) {
		return g.answer
	}
	err := w.WatchBoot(ctx, s.cluster.Wall(), &g.watch)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	valid := archive.HeartbeatGap
	switch p := g.note(signOf(g.watch, err)); {
	case p.uploads(), objstore.IsRefusal(err) && !g.watch.Doubted: // a bucket policy for release 0.4.0 allows backups, but no heartbeats
		g.answer = nil
	case err != nil:
		g.answer, valid = fmt.Errorf("read this server's heartbeat: %w", err), tickEvery/2
	case p == outranked:
		g.answer, valid = ErrBooted, archive.HeartbeatEvery/2
	default:
		g.answer = ErrBooted
	}
	g.until = time.Now().Add(valid)
	return g.answer
}

// signOf returns what a call of WatchBoot has shown.
func signOf(b archive.BootWatch, err error) sign {
	switch {
	case err != nil:
		return unreadable
	case !b.Doubted:
		return noOtherBoot
	case !b.Waits():
		return silence
	case b.Heard:
		return originalHeard
	}
	return otherBoot
}

// unlessBooted returns err, or nil for ErrBooted.
func unlessBooted(err error) error {
	if errors.Is(err, ErrBooted) {
		return nil
	}
	return err
}

// doubtOriginal implements archive.Uploader.Doubt, because a started copy has a newer epoch long before watchTwin notices
// anything. There is no doubt if the server's earlier process never reported a record after common, as on a lagging
// slave that is promoted.
func (a *Archiver) doubtOriginal(ctx context.Context, common record.Seq) error {
	w := a.host.Service.currentWriter()
	if w == nil || w.options != a.from { // this Archiver is about to be replaced
		return errListening
	}
	reported, err := w.Inherited(ctx, a.host.Wall(), a.v.UUID())
	if err != nil && !objstore.IsRefusal(err) {
		return fmt.Errorf("read this server's heartbeat: %w", err)
	}
	if reported <= common || w.guard.note(wantsToAbandon) == alone {
		return nil
	}
	a.host.Service.heartbeatJob.Wake()
	return errListening
}

// listenForOriginal reports whether the next heartbeat must wait, because it might overwrite an original's unread.
func (s *Service) listenForOriginal(w *heartbeatWriter) bool {
	stood, intact := w.Unreplaced()
	if !intact || w.guard.phase() != listening {
		return false
	}
	if stood < archive.ListenFor {
		s.heartbeatJob.WakeIn(archive.ListenFor - stood)
		return true
	}
	w.guard.note(silence)
	for _, a := range s.archiversUsing(w.options) {
		a.job.Wake()
	}
	return false
}

// twinState says whether a copy of this server uses the archive. Neither can tell which is the original, so neither
// gives up the other's records. The heartbeat job owns mark and marked.
type twinState struct {
	lives  atomic.Bool
	mark   datadir.TwinMark
	marked bool
}

// recallTwin adopts what the server knew before its restart. It must precede the first round, because a restarted
// master has a newer epoch, and so would abandon the twin's records at once.
func (s *Service) recallTwin(mark datadir.TwinMark) {
	s.twin.mark = mark
	s.twin.marked = mark.IsSet()
	s.twin.lives.Store(s.twin.marked)
}

// Twin returns an error while a running copy of this server uses its archive.
func (s *Service) Twin() error {
	if s.phase() == outranked {
		return errOriginal
	}
	if s.twin.lives.Load() && s.Options() != nil {
		return errTwin
	}
	return nil
}

// watchTwin records whether this server has a twin. When a twin comes or goes, all volumes read the archive again,
// because the twin may have abandoned their records.
func (s *Service) watchTwin(ctx context.Context, w *archive.HeartbeatWriter, o *Options) {
	lives, gone := w.CheckTwin(ctx)
	lived := s.twin.lives.Swap(lives)
	if lives != s.twin.marked {
		err := s.twin.mark.Set(lives)
		if err == nil {
			s.twin.marked = lives
		} else if lived != lives { // each heartbeat tries again
			s.cluster.Logger.Warn("the data directory does not record whether a copy of this server uses the archive", "err", err)
		}
	}
	if lived == lives && !gone && !w.WasCopied() {
		return
	}
	for _, a := range s.archiversUsing(o) {
		a.auditWanted.Store(true)
	}
}

// breakLockstep asks for a further heartbeat at a random time while there is a sign of a twin. If the timers of two twins
// fire together, both read before either stores, so the one that stores last never reads the other's heartbeat.
func (s *Service) breakLockstep(w *heartbeatWriter) {
	if w.SuspectsTwin() {
		s.heartbeatJob.WakeIn(archive.HeartbeatEvery/4 + rand.N(archive.HeartbeatEvery/2))
	}
}

// IsTwinReported reads whether the heartbeat of any server of a volume reports a twin. It returns ErrIdle if this server
// has no archive.
func (s *Service) IsTwinReported(ctx context.Context, id record.VolumeID) (bool, error) {
	w := s.currentWriter()
	if w == nil {
		return false, ErrIdle
	}
	// No server notices a twin under a bucket policy that allows no heartbeats.
	if err := w.all.Poll(ctx, w.options.Store, w.options.Key, 0); err != nil && !objstore.IsRefusal(err) {
		return false, err
	}
	return w.all.Of(id).Twin, nil
}
