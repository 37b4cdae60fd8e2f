package destination

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands `backup archive set`, `clear` and `show`. Does: has every linked server try a new setting,
// stores it on a majority, and waits until the servers use it. Goes to: service.go on each server.

const (
	// joinWait bounds one server's part of a trial, which reads two small objects and stores one.
	joinWait = time.Minute
	// applyWait bounds the wait for a server to apply a stored setting. Its job may first have to give up on the
	// former store.
	applyWait = reachWait + 5*time.Second
)

// The routes also work over links without TLS, as the directory does, which carries the setting itself.
var (
	changeRoute = relay.Route[client.SetArchiveRequest, client.SetArchiveReport]{Path: "/peer/archive/setting/change", Long: true, Plain: true}
	// tryRoute has a server open the archive of a new setting, and take part in a trial.
	tryRoute = relay.Route[tryRequest, relay.None]{Path: "/peer/archive/setting/try", Long: true, Plain: true}
	// useRoute returns which archive a server uses, once it has applied the version in the request.
	useRoute = relay.Route[uint64, client.ArchiveUse]{Path: "/peer/archive/setting/use", Plain: true}
)

type tryRequest struct {
	Setting backupmeta.Archive `json:"setting"`
	Dir     string             `json:"dir"` // for objstore.JoinTrial
}

func (s *Service) serveRoutes() {
	changeRoute.Serve(s.host.Relay, s.change)
	sharesRoute.Serve(s.host.Relay, s.serveShares)
	tryRoute.Serve(s.host.Relay, func(ctx context.Context, q tryRequest) (relay.None, error) {
		o, err := Open(&q.Setting, s.open)
		if errors.Is(err, errOtherKey) { // either of the two servers may have the wrong key
			err = fmt.Errorf("%s %w than on server %s", q.Setting.Values["key"], errOtherKey, relay.CallOf(ctx).From)
		}
		if err != nil {
			return relay.None{}, err
		}
		return relay.None{}, objstore.JoinTrial(ctx, o.Store, q.Dir, s.host.ID.String())
	})
	useRoute.Serve(s.host.Relay, func(ctx context.Context, version uint64) (client.ArchiveUse, error) {
		ctx, cancel := context.WithTimeout(ctx, applyWait)
		defer cancel()
		return s.await(ctx, version)
	})
}

// Show returns the cluster's setting, and which archive each server uses.
func (s *Service) Show(ctx context.Context) client.ArchiveSetting {
	var shown client.ArchiveSetting
	shown.Servers = s.uses(ctx, 0, s.host.PeerTimeout)
	if few := s.directory.Doubt(ctx); few != nil {
		shown.Incomplete = few.Reason() + "; " + few.Next()
	} else if err := s.directory.Refresh(ctx, []directory.Key{backupmeta.ArchiveKey}); err != nil {
		shown.Incomplete = "the server could not ask half of the cluster for the newest setting"
	}
	setting := backupmeta.ArchiveIn(s.directory.Metadata())
	shown.Version = setting.Version
	shown.Values = allValues(setting)
	shown.Notes = Notes(setting, shown.Servers)
	return shown
}

// uses asks all servers which archive they use, and waits for each until it has applied that version of the setting.
func (s *Service) uses(ctx context.Context, version uint64, wait time.Duration) (list []client.ArchiveUse) {
	view := s.directory.View()
	for i, r := range useRoute.Within(wait).All(ctx, s.host.Relay, view.Where(func(directory.Seen) bool { return true }), version) {
		use := client.ArchiveUse{Server: r.From.String(), Door: view[i].Door, Source: client.ArchiveUnknown}
		switch {
		case r.Err == nil:
			use = r.Answer
		case !view[i].Linked():
			use.Problem = "there is no link to it"
		default:
			use.Problem = r.Err.Error()
		}
		list = append(list, use)
	}
	return list
}

// Change changes or clears the cluster's setting. It passes the request to the first linked server that is no door,
// so that concurrent changes take turns there, and because this server may be a door without the secrets.
func (s *Service) Change(ctx context.Context, q client.SetArchiveRequest) (r client.SetArchiveReport, err error) {
	if err := checkRequest(&q); err != nil {
		return r, fmt.Errorf("%w: %w", lifecycle.ErrBadRequest, err)
	}
	servers := s.directory.View().Where(func(seen directory.Seen) bool { return seen.Linked() && !seen.Door && !seen.Shaky })
	if len(servers) == 0 {
		return r, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: this door reaches no server: start the servers", replica.ErrRefused))
	}
	return changeRoute.Call(ctx, s.host.Relay, servers[0], q)
}

func (s *Service) change(ctx context.Context, q client.SetArchiveRequest) (r client.SetArchiveReport, err error) {
	if err := clock.Take(ctx, s.changing); err != nil {
		return r, err
	}
	defer func() { <-s.changing }()
	was, err := s.present(ctx, &q)
	if err != nil {
		return r, err
	}
	r.PreviousVersion = was.Version
	uses := s.uses(ctx, 0, s.host.PeerTimeout)
	if err := s.directory.CheckMajority(); err != nil && !q.NoMajority {
		return r, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	next := &backupmeta.Archive{Version: was.Version + 1}
	holdsBackups := false
	if !q.Clear {
		o, err := s.prepare(was, next, q.Values)
		if err != nil {
			return r, err
		}
		if r.Tried, r.Warnings, err = s.try(ctx, next, o, uses); err != nil {
			return r, fault.Because(client.CauseArchive, fmt.Errorf("%w: nothing was changed, because the setting does not work %v", replica.ErrRefused, err))
		}
		if holdsBackups, err = s.holdsBackups(ctx, o); err != nil {
			return r, fault.Because(client.CauseArchive, fmt.Errorf("%w: nothing was changed, because the archive cannot be listed: %v", replica.ErrRefused, err))
		}
	}
	if lost := deletions(was, next, holdsBackups); len(lost) > 0 && holdsBackups && !q.AcceptLoss {
		return r, fault.Loss(strings.Join(lost, ", and "))
	}
	r.Archive = next.Address
	r.Values = allValues(next)
	r.Changed = !isSame(was, next)
	r.Consequences = consequences(was, next, holdsBackups)
	r.Warnings = append(r.Warnings, passedOver(next, uses)...)
	if q.DryRun {
		return r, nil
	}
	late, err := s.store(ctx, was, next, &q)
	r.Warnings = append(r.Warnings, late...)
	r.Done = err == nil
	return r, err
}

// present returns the newest setting that a majority knows.
func (s *Service) present(ctx context.Context, q *client.SetArchiveRequest) (*backupmeta.Archive, error) {
	if err := s.directory.Refresh(ctx, []directory.Key{backupmeta.ArchiveKey}); err != nil && !q.NoMajority {
		return nil, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	setting := backupmeta.ArchiveIn(s.directory.Metadata())
	if q.IfVersion != nil && *q.IfVersion != setting.Version {
		return nil, fmt.Errorf("%w: %w", replica.ErrRefused, dirsync.ErrOvertaken)
	}
	return setting, nil
}

// prepare fills in next from the present setting and the changes, and opens its archive.
func (s *Service) prepare(was, next *backupmeta.Archive, changes map[string]string) (*uploader.Options, error) {
	values, settings, err := nextValues(was.Values, changes)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", lifecycle.ErrBadRequest, err)
	}
	o, err := s.open(&settings)
	if err != nil {
		return nil, fault.Because(client.CauseArchive, fmt.Errorf("%w: nothing was changed, because the setting does not work on server %s: %v", replica.ErrRefused, s.host.ID, err))
	}
	next.Values = values
	next.Address = o.Store.String()
	next.Fingerprint = o.Key.Fingerprint()
	if err := next.Entry().Check(); err != nil {
		return nil, fmt.Errorf("%w: %w", lifecycle.ErrBadRequest, err)
	}
	return o, nil
}

// try tests a new setting. Each linked server that may hold volumes reads its own files, finds an object that this
// server has stored, and stores one itself. Then this server alone runs the full trial, which uploads 32 MiB and reads
// the catalog. The text of an error begins with the servers on which the setting has failed.
func (s *Service) try(ctx context.Context, next *backupmeta.Archive, o *uploader.Options, uses []client.ArchiveUse) (tried, warnings []string, err error) {
	var servers []record.ServerID
	for _, u := range uses {
		id, err := record.ParseServerID(u.Server)
		if err == nil && !u.Door && s.directory.Sees(id).Linked() {
			servers = append(servers, id)
			tried = append(tried, u.Server)
		}
	}
	var replies relay.Replies[relay.None]
	err = objstore.TryShared(ctx, o.Store, tried, func(dir string) error {
		replies = tryRoute.Within(joinWait).All(ctx, s.host.Relay, servers, tryRequest{*next, dir})
		return nil
	})
	if failures := failuresOf(replies); failures != "" {
		return nil, nil, errors.New(failures)
	}
	if err == nil {
		warnings, err = o.Try(ctx)
	}
	inUse := slices.ContainsFunc(uses, func(u client.ArchiveUse) bool { return u.Archive == next.Address && u.Fingerprint == next.Fingerprint })
	switch {
	case errors.Is(err, archive.ErrKey) && inUse: // another cluster shares the archive, with a key of its own
	case errors.Is(err, archive.ErrKey):
		return nil, nil, fmt.Errorf("with the backups that %s already has: %w; name their key, or give a new key a new URL", o.Store, err)
	case err != nil:
		return nil, nil, fmt.Errorf("on server %s: %w", s.host.ID, err)
	}
	return tried, warnings, nil
}

// failuresOf returns the servers' errors in one line, each with the servers that have it, or "".
func failuresOf(replies relay.Replies[relay.None]) string {
	var texts []string
	servers := map[string][]string{}
	for _, r := range replies {
		if r.Err == nil {
			continue
		}
		text := r.Err.Error()
		if servers[text] == nil {
			texts = append(texts, text)
		}
		servers[text] = append(servers[text], r.From.String())
	}
	for i, text := range texts {
		texts[i] = fmt.Sprintf("on server %s: %s", strings.Join(servers[text], ", "), text)
	}
	return strings.Join(texts, "; and ")
}

// holdsBackups reports whether an archive has backups of this cluster's volumes. It only looks if they can expire.
func (s *Service) holdsBackups(ctx context.Context, o *uploader.Options) (bool, error) {
	if o.Keep.Age == 0 {
		return false, nil
	}
	stored, err := inventory.Stored(ctx, o.Store)
	found := s.directory.Metadata().VolumesWhere(func(v *directory.Volume) bool { return stored[v.ID.String()] })
	return len(found) > 0, err
}

// store commits the change from was to next, and waits until the linked servers have applied it. It returns a warning
// for each server that has not.
func (s *Service) store(ctx context.Context, was, next *backupmeta.Archive, q *client.SetArchiveRequest) (warnings []string, _ error) {
	q.IfVersion = &was.Version // the trial may have taken minutes
	if _, err := s.present(ctx, q); err != nil {
		return nil, err
	}
	// Store even an unchanged setting, because a server that is away may have the setting of a command that has failed.
	register := dirsync.Register[backupmeta.Archive]{Directory: s.directory, Force: q.NoMajority}
	version, err := register.Replace(ctx, *was, *next)
	if err != nil {
		return nil, err
	}
	s.host.Logger.Info("the cluster's archive setting was stored", "version", version, "archive", next.Address)
	view := s.directory.View()
	for _, r := range useRoute.Within(applyWait).All(ctx, s.host.Relay, view.Where(directory.Seen.Linked), version) {
		if r.Err != nil {
			warnings = append(warnings, fmt.Sprintf("server %s has not confirmed the change: %v; to check it: %v", r.From, r.Err, finding.Run("backup archive show")))
		}
	}
	return warnings, nil
}
