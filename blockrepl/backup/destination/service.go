package destination

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the cluster's directory, and the server's configuration at the start and at a reload. Does: chooses
// between the two, and opens the archive. Goes to: uploader.Service.Use.

const (
	// recheckEvery is how often a server reads the files of the setting again, so that the status reports a lost key
	// file before a restart needs that file.
	recheckEvery = time.Minute
	// retryMax bounds the pause between two attempts to use the setting.
	retryMax = 10 * time.Second
	// reachWait bounds the requests with which a server tests a newly opened archive.
	reachWait = 10 * time.Second
)

var errOtherKey = errors.New("holds another key")

// Opener opens the archive of some settings, like uploader.Settings.Options. Simulators replace it.
type Opener func(*uploader.Settings) (*uploader.Options, error)

// Service applies the cluster's archive setting on one server. It is safe for concurrent use.
type Service struct {
	host      *volume.Host
	directory *dirsync.Directory
	uploader  *uploader.Service
	open      Opener
	job       *jobs.Job
	seen      atomic.Pointer[backupmeta.Archive] // the setting for which job was last woken
	changing  chan struct{}                      // lock; held while this server carries out a change of the setting

	mu      sync.Mutex        // guards the fields below; never held during I/O
	table   *uploader.Options // from the server's configuration; nil if that names no archive
	state   state
	applied chan struct{}     // closed and replaced whenever state is
	inUse   *uploader.Options // what the volumes were last given
}

// state is what a server has made of the cluster's setting.
type state struct {
	setting *backupmeta.Archive
	options *uploader.Options // nil if there is no setting, or if it could not be opened
	reached bool              // the store has answered since options was opened
	shared  bool              // another server has found an object that this server has stored
	problem error
}

// New returns the Service of a server, and applies the setting that the server has stored. Call it before the volumes
// open, so that their journals keep the records that the archive still lacks.
func New(h *volume.Host, d *dirsync.Directory, up *uploader.Service, table *uploader.Options, open Opener) *Service {
	s := &Service{host: h, directory: d, open: open, uploader: up, table: table, inUse: table, changing: make(chan struct{}, 1), applied: make(chan struct{})}
	s.job = h.Jobs.Add(jobs.Kind{Name: "apply the archive setting", Routine: true, Retry: backoff.Between(time.Second, retryMax),
		Warn: "this server cannot use the cluster's archive setting, so its volumes may lack backups; it keeps trying"}, s.step)
	s.state.setting = backupmeta.ArchiveIn(d.Metadata())
	s.seen.Store(s.state.setting)
	if s.state.setting.IsSet() {
		s.publish(s.reopen())
		s.job.Wake()
	}
	d.Watch(func() {
		setting := backupmeta.ArchiveIn(d.Metadata())
		if earlier := s.seen.Swap(setting); earlier != setting {
			s.job.Wake()
		}
	})
	s.serveRoutes()
	return s
}

// Stored returns the cluster's setting as this server knows it.
func (s *Service) Stored() *backupmeta.Archive { return backupmeta.ArchiveIn(s.directory.Metadata()) }

// Table returns the archive that the server's configuration names, or nil.
func (s *Service) Table() *uploader.Options {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table
}

// UseTable applies the table [archive] of a reloaded configuration. If table is nil, the server uses the cluster's
// setting, and reads that setting's files again.
func (s *Service) UseTable(table *uploader.Options) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table = table
	s.handOverLocked()
	s.job.Wake()
}

// step opens the archive of the current setting, and tests once that the store answers and is shared.
func (s *Service) step(ctx context.Context) error {
	next := s.reopen()
	s.publish(next) // publish before asking the store, so that a silent store does not delay the change
	if next.options != nil && next.problem == nil && (!next.reached || s.needsSharingTest(&next)) {
		ctx, cancel := context.WithTimeout(ctx, reachWait)
		defer cancel()
		next.problem = objstore.Reach(ctx, next.options.Store)
		if next.problem == nil && s.needsSharingTest(&next) {
			next.shared, next.problem = s.testSharing(ctx, &next)
		}
		next.reached = next.problem == nil
		s.publish(next)
	}
	switch {
	case next.problem != nil && (s.host.Door || s.Table() != nil): // the job has not failed, because no backup depends on it
		s.job.Pause(retryMax)
	case next.problem != nil:
		return next.problem
	case next.setting.IsSet():
		s.job.Pause(recheckEvery)
	}
	return nil
}

// reopen reads the files of the current setting. While the setting is unchanged, it keeps the options that it has,
// because new options would interrupt a base (full backup), and because the key in memory is still the right one.
func (s *Service) reopen() state {
	s.mu.Lock()
	was := s.state
	s.mu.Unlock()
	next := state{setting: backupmeta.ArchiveIn(s.directory.Metadata())}
	if !next.setting.IsSet() {
		return next
	}
	next.options, next.problem = Open(next.setting, s.open)
	if isSame(next.setting, was.setting) && was.options != nil {
		next.options = was.options
		next.reached = was.reached
		next.shared = was.shared
	}
	return next
}

// Open opens the archive of the cluster's setting on this host, without contacting the store. If only the credentials
// file is unusable, it returns the options together with the error, because each request reads that file again.
func Open(setting *backupmeta.Archive, open Opener) (*uploader.Options, error) {
	settings, err := uploader.ParseSettings(setting.Values)
	if err != nil {
		return nil, fmt.Errorf("%w; a server of a later release may have set it, so upgrade this server", err)
	}
	o, err := open(&settings)
	switch {
	case err != nil:
		return nil, err
	case o == nil:
		return nil, errors.New("the setting has no url")
	case o.Key.Fingerprint() != setting.Fingerprint:
		return nil, fmt.Errorf("%s %w than the cluster uses", settings.Key, errOtherKey)
	}
	return o, objstore.FindSecrets(settings.URL)
}

// publish makes next the current state.
func (s *Service) publish(next state) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if next.problem == nil && !next.reached && next.options != nil && next.options == s.state.options {
		next.problem = s.state.problem // the last failure stands until the store has answered
	}
	s.state = next
	s.handOverLocked()
	close(s.applied)
	s.applied = make(chan struct{})
}

// handOverLocked gives the volumes the archive that this server is to use, if that has changed.
func (s *Service) handOverLocked() {
	chosen := cmp.Or(s.table, s.state.options)
	if s.table == nil && s.host.Door && !s.state.reached { // a door without credentials must not keep asking the store
		chosen = nil
	}
	if chosen == s.inUse {
		return
	}
	s.inUse = chosen
	s.uploader.Use(chosen)
	s.host.SweepSoon()
	if chosen == nil {
		s.host.Logger.Info("the server uses no archive")
	} else {
		s.host.Logger.Info("the server uses new archive settings", "archive", chosen.Store.String(), "from_file", s.table != nil)
	}
}

// Use returns which archive this server uses. It does not block.
func (s *Service) Use() client.ArchiveUse {
	refusal := s.uploader.Refusal()
	s.mu.Lock()
	defer s.mu.Unlock()
	use := client.ArchiveUse{Server: s.host.ID.String(), Door: s.host.Door, Source: client.ArchiveFromNowhere, Version: s.state.setting.Version}
	if s.inUse != nil {
		use.Archive = s.inUse.Store.String()
		use.Fingerprint = s.inUse.Key.Fingerprint()
	}
	switch {
	case s.table != nil:
		use.Source = client.ArchiveFromFile
		use.Values = s.table.Settings.Values()
	case s.state.setting.IsSet():
		use.Source = client.ArchiveFromCluster
		if problem := cmp.Or(s.state.problem, refusal); problem != nil {
			use.Problem = problem.Error()
		}
	}
	return use
}

// WhyNone returns the error for a command that needs the archive of this server, which has none.
func (s *Service) WhyNone() error {
	if use := s.Use(); use.Problem != "" {
		return fmt.Errorf("server %s has no archive, because it cannot use the cluster's setting: %s; remove the cause, or ask another server", s.host.ID, use.Problem)
	}
	return finding.Errorf("this server has no archive: set one for the cluster with `%v`", finding.Run("backup archive set", "URL"))
}

// await returns Use once this server has applied that version of the setting, or a later one.
func (s *Service) await(ctx context.Context, version uint64) (client.ArchiveUse, error) {
	for {
		s.mu.Lock()
		done := s.state.setting.Version >= version
		applied := s.applied
		s.mu.Unlock()
		if done {
			return s.Use(), nil
		}
		select {
		case <-applied:
		case <-ctx.Done():
			return client.ArchiveUse{}, ctx.Err()
		}
	}
}
