package settingsync

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// Comes from: a timer, and backup wait. Does: notices that the settings or the audit trail have changed. Goes to: upload.go.
//
// Every server does so, because the acting server may be cut off from the store. The others wait a
// little, and then find most of the work done.

const (
	saveEvery = 10 * time.Second
	// othersWait is how long a server leaves a change to the acting server.
	othersWait = 30 * time.Second
	// checkEvery is how often a server looks at the archive although nothing has changed.
	checkEvery = time.Hour
	// troubleAfter is how many failures in a row the status does not show yet.
	troubleAfter = 18
	// flushWait bounds one server's part in Flush.
	flushWait = 20 * time.Second
)

// flushRoute has a server save at once.
var flushRoute = relay.Route[relay.None, flushed]{Path: "/peer/settings/flush"}

// flushed is zero if the server has no archive.
type flushed struct {
	Saved  bool   `json:"saved,omitempty"`
	Denied string `json:"denied,omitempty"` // the store's refusal
}

// Saver backs up the settings and the audit trail that one server knows. It is safe for concurrent use.
type Saver struct {
	server *server.Server
	job    *jobs.Job

	lock     chan struct{}     // held while saving; guards the fields below
	options  *uploader.Options // the archive's settings, from which writer was made
	writer   *writer
	metadata *directory.Metadata // from which settings was taken
	settings settings.Settings
	saved    []byte // the settings at the last upload
	ends     []audit.End
	checked  time.Time // when the last upload began
	dueSince time.Time // zero while no upload is due
}

// NewSaver starts the Saver of a server, which need not be started yet.
func NewSaver(srv *server.Server) *Saver {
	s := &Saver{server: srv, lock: make(chan struct{}, 1)}
	s.job = srv.Host().Jobs.Add(jobs.Kind{Name: "back up settings", Routine: true, Every: saveEvery,
		Warn: "the archive may lack the newest projects, revocations and audit entries"}, func(ctx context.Context) error { return s.save(ctx, false) })
	flushRoute.Serve(srv.Relay, s.flushHere)
	return s
}

// Trouble says why the backup has been failing for a while, or returns nil.
func (s *Saver) Trouble() error {
	if st := s.job.State(); st.Failures > troubleAfter {
		return st.Err
	}
	return nil
}

// Flush returns once any server has stored the present settings and audit trail. It succeeds if no server has an archive.
// If the store denies the servers' keys, it returns that refusal as denied, because waiting would not help.
func (s *Saver) Flush(ctx context.Context) (denied string, failure error) {
	for _, id := range s.server.Directory().View().Where(directory.Seen.Works) {
		answer, err := flushRoute.Within(flushWait).Call(ctx, s.server.Relay, id, relay.None{})
		if answer.Saved {
			return "", nil
		}
		denied = cmp.Or(denied, answer.Denied)
		if err != nil {
			failure = cmp.Or(failure, fmt.Errorf("server %s: %w", id, err))
		}
	}
	if denied != "" {
		return denied, nil
	}
	return "", failure
}

func (s *Saver) flushHere(ctx context.Context, _ relay.None) (none flushed, _ error) {
	if s.server.Uploader().Options() == nil {
		return none, nil
	}
	s.server.Audit().CatchUp(ctx)
	if err := s.server.Directory().CatchUp(ctx, true); err != nil {
		return none, err
	}
	err := s.save(ctx, true)
	if isDenied(err) {
		return flushed{Denied: err.Error()}, nil
	}
	return flushed{Saved: err == nil}, err
}

// save uploads what is due. With atOnce it looks at the archive in any case, and leaves the object lock to the job.
func (s *Saver) save(ctx context.Context, atOnce bool) error {
	o := s.server.Uploader().Options()
	if o == nil || s.server.Directory().Sees(s.server.ID()).Door {
		return nil
	}
	if err := clock.Take(ctx, s.lock); err != nil {
		return err
	}
	defer func() { <-s.lock }()
	if o != s.options {
		s.use(o)
	}
	unrevised := revise(ctx, s.server) // without a majority, the revocations and the trail are still saved
	if t := s.server.Directory().Metadata(); t != s.metadata {
		s.metadata = t
		s.settings = settings.Of(t)
	}
	ends, unread := s.server.Audit().Ends()
	if s.settings.IsEmpty() && len(ends) == 0 || !atOnce && !s.isDue(ends) {
		return cmp.Or(unrevised, unread)
	}
	began := time.Now()
	if err := s.writer.upload(ctx, s.settings, s.server.Audit(), ends); err != nil || atOnce {
		return cmp.Or(err, unrevised, unread)
	}
	if err := s.writer.retain(ctx); err != nil {
		return err
	}
	s.saved = s.settings.Encode()
	s.ends = ends
	s.checked = began
	s.dueSince = time.Time{}
	return cmp.Or(unrevised, unread)
}

func (s *Saver) use(o *uploader.Options) {
	s.options = o
	s.saved = nil
	s.writer = &writer{Archive: Archive{Store: o.Store, Key: o.Key}, cluster: s.server.Cluster(), server: s.server.ID().String(),
		incarnation: fmt.Sprintf("%x", s.server.Host().Data.Identity.Incarnation[:]), wall: s.server.Wall, lock: o.Lock, deletes: !o.Keep.Elsewhere}
}

func (s *Saver) isDue(ends []audit.End) bool {
	lock := s.options.Lock
	if bytes.Equal(s.saved, s.settings.Encode()) && slices.Equal(s.ends, ends) && time.Since(s.checked) < checkEvery &&
		(lock.For == 0 || lock.Until(s.checked).Equal(lock.Until(time.Now()))) {
		return false
	}
	s.dueSince = cmp.Or(s.dueSince, time.Now())
	return s.server.Directory().View().Acting().Self || time.Since(s.dueSince) >= othersWait
}

// revise dates the projects that have changed. It asks no other server if none has.
func revise(ctx context.Context, srv *server.Server) error {
	if len(settings.Revise(srv.Directory().Metadata(), srv.Wall())) == 0 {
		return nil
	}
	defer srv.Directory().LockProjects(ctx)() // so that a change from an archive is not taken for a new one
	return reviseLocked(ctx, srv)
}

func reviseLocked(ctx context.Context, srv *server.Server) error {
	d := srv.Directory()
	if err := d.CatchUp(ctx, false); err != nil {
		return withoutFlag(err)
	}
	return commit(ctx, d, settings.Revise(d.Metadata(), srv.Wall()))
}
