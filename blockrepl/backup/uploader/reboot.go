package uploader

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: each job that changes backups. Does: holds it back after a boot, until archive.BootWatch has shown that
// this machine is no copy of a running one. Goes to: that job, and the status.

// ErrBooted means that the server still listens for a running original. It is no failure.
var ErrBooted = errors.New("this machine has booted; its backups continue in about a minute, unless it is a copy of a machine that still runs")

var errOriginal = errors.New("another running server has this server's identity and uses the same archive, so this server makes no backups; stop the machine that is the copy, or cut it off from the archive's store")

// HostBoot returns the id of the host's present boot, or "" if the host does not tell.
func HostBoot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}

// bootCheck lets all jobs of a server share one archive.BootWatch.
type bootCheck struct {
	passed, waits, heard atomic.Bool

	turn   chan struct{} // lock; guards the fields below
	watch  archive.BootWatch
	answer error
	until  time.Time // when answer expires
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
	b := &w.bootCheck
	if b.passed.Load() {
		return nil
	}
	if err := clock.Take(ctx, b.turn); err != nil {
		return err
	}
	defer func() { <-b.turn }()
	if b.passed.Load() || time.Now().Before(b.until) {
		return b.answer
	}
	err := w.WatchBoot(ctx, s.cluster.Wall(), &b.watch)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	valid := archive.HeartbeatGap
	switch {
	case objstore.IsRefusal(err) && !b.watch.Doubted: // a bucket policy for release 0.4.0 allows backups, but no heartbeats
		b.answer = nil
	case err != nil:
		b.answer, valid = fmt.Errorf("read this server's heartbeat: %w", err), tickEvery/2
	case b.watch.Waits():
		b.answer = ErrBooted
		if b.watch.Heard {
			valid = archive.HeartbeatEvery / 2
		}
	default:
		b.answer = nil
		if b.watch.Doubted { // so that doubtOriginal does not listen again
			w.alone.Store(true)
		}
		b.passed.Store(true)
	}
	b.until = time.Now().Add(valid)
	b.waits.Store(errors.Is(b.answer, ErrBooted))
	b.heard.Store(b.watch.Heard && b.watch.Waits())
	return b.answer
}

// bootState reports whether CheckBoot holds the jobs back, and whether it has heard a running original.
func (s *Service) bootState() (waits, heard bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.writer; w != nil && w.options == s.Options() {
		return w.bootCheck.waits.Load(), w.bootCheck.heard.Load()
	}
	return false, false
}

// unlessBooted returns err, or nil for ErrBooted.
func unlessBooted(err error) error {
	if errors.Is(err, ErrBooted) {
		return nil
	}
	return err
}
