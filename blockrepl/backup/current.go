package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup wait and backup status. Does: has the volume's master confirm that it still leads, and only then
// reads the newest number and the state of the archive. Goes to: JSON.

// currentBackupRoute asks a volume's master for its newest record number and the state of the volume's backup.
var currentBackupRoute = relay.Route[relay.None, client.CurrentBackup]{Path: "GET /peer/volumes/{name}/current-backup"}

// archiveEndRoute has a server read from the store where a volume's archive ends, and audit the backup.
var archiveEndRoute = relay.Route[archiveEndRequest, archiveEnd]{Path: "GET /peer/volumes/{name}/archive-end", Parameter: "request"}

type archiveEndRequest struct {
	// Waited is how long ago the audit may have begun. It is a duration because the servers' clocks may differ.
	Waited time.Duration `json:"waited"`
}

type archiveEnd struct {
	Outside  bool   `json:"outside"`            // the server does not have the archive's last record
	Loss     string `json:"loss,omitempty"`     // the text of an uploader.ErrUnrestorable or an archive.Fork
	Auditing bool   `json:"auditing,omitempty"` // the audit has not ended yet
	// Archive is the server's view after the audit. It is nil if the server does not archive the volume.
	Archive *client.ArchiveStatus `json:"archive,omitempty"`
}

// archiveEndWait bounds one server's attempt to read where an archive ends.
const archiveEndWait = 30 * time.Second

func (s *service) serveCurrentBackup(w http.ResponseWriter, r *http.Request, v *volume.Volume) error {
	waited, err := strconv.ParseUint(cmp.Or(r.URL.Query().Get("waited_ms"), "0"), 10, 40) // 40 bits fit into a Duration
	if err != nil {
		return fmt.Errorf("%w: waited_ms: want a number of milliseconds", server.ErrBadRequest)
	}
	since := time.Now().Add(-time.Duration(waited) * time.Millisecond)
	earlier, err := earlierVerdict(r.URL.Query())
	if err != nil {
		return err
	}
	roster := v.State().Roster
	master := cmp.Or(roster.Master(), s.host.Server.ID())
	current, err := currentBackupRoute.On(v.Name(), v.UUID()).Call(r.Context(), s.host.Server.Relay, master, relay.None{})
	if err != nil {
		return err
	}
	// The master reports no archive, for example because its image is suspect. Use this server's view of the archive.
	if current.Archive == nil && v.Archived() != nil {
		if _, err := v.Confirm(r.Context()); err != nil {
			return err
		}
		current.Archive = v.Archived()
	}
	current.Verdict = Judge(&current, earlier)
	if r.URL.Query().Has("check") && current.Archive != nil && current.Archive.LeftOut == "" && !current.Archive.Unused {
		audited, err := s.checkArchiveEnd(r.Context(), v, master, since)
		if err != nil {
			return err
		}
		current.Audited = audited != nil
		current.Archive = cmp.Or(audited, current.Archive)
		if current.Verdict.Complete { // an audit says nothing about the objects that were sent after it began
			current.Verdict = Judge(&current, current.Verdict)
		}
	}
	if s.host.Server.Scope(r.Context()).Limited() {
		operation.ForgetHolders(current.Archive)
	}
	operation.Answer(w, current)
	return nil
}

// earlierVerdict returns the goal that a request repeats, or nil in the first request of a wait.
func earlierVerdict(query url.Values) (v *client.BackupVerdict, err error) {
	if query.Has("number") || query.Has("unproven_at") {
		number, errNumber := strconv.ParseUint(query.Get("number"), 10, 64)
		unprovenAt, errUnproven := strconv.ParseUint(cmp.Or(query.Get("unproven_at"), "0"), 10, 64)
		if errNumber != nil || errUnproven != nil {
			return nil, fmt.Errorf("%w: number and unproven_at: want the values of the previous verdict", server.ErrBadRequest)
		}
		v = &client.BackupVerdict{Number: number, UnprovenAt: unprovenAt}
	}
	return v, nil
}

// checkArchiveEnd fails if the archive ends with writes that v does not have, if the store has lost an object, or if the
// sender cannot find that out. It asks the in-sync servers in turn, and only the sender reads the store.
//
// It returns the view of a server whose audit began after since and has passed.
func (s *service) checkArchiveEnd(ctx context.Context, v *volume.Volume, master record.ServerID, since time.Time) (*client.ArchiveStatus, error) {
	servers := []record.ServerID{master}
	for _, m := range v.State().Roster.InSync {
		if m.ID != master {
			servers = append(servers, m.ID)
		}
	}
	var loss, failure error
	for _, id := range servers {
		end, err := archiveEndRoute.On(v.Name(), v.UUID()).Within(archiveEndWait).Call(ctx, s.host.Server.Relay, id, archiveEndRequest{Waited: time.Since(since)})
		switch {
		case err != nil:
			failure = cmp.Or(failure, fmt.Errorf("%w: server %s cannot read where the archive ends: %s", replica.ErrRefused, id, err.Error()))
		case end.Outside:
			return nil, fmt.Errorf("%w: the archive ends with writes that server %s does not have", replica.ErrRefused, id)
		case end.Loss != "":
			loss = cmp.Or(loss, fmt.Errorf("%w: %s", replica.ErrRefused, end.Loss))
		case loss != nil:
		case end.Auditing:
			return nil, fmt.Errorf("%w: %w", replica.ErrRefused, uploader.ErrAuditing)
		case end.Archive == nil:
		case end.Archive.Description != nil && len(end.Archive.Description.Snapshots) > 0:
			loss = fmt.Errorf("%w: snapshot %s cannot be restored from the archive yet", replica.ErrRefused, end.Archive.Description.Snapshots[0])
		default:
			return end.Archive, nil
		}
	}
	return nil, cmp.Or(loss, failure, fmt.Errorf("%w: no server sends the volume to the archive yet", replica.ErrRefused))
}

func (s *service) readArchiveEnd(ctx context.Context, q archiveEndRequest) (archiveEnd, error) {
	v, err := s.host.Server.Host().Called(ctx)
	if err != nil {
		return archiveEnd{}, err
	}
	outside, err := uploader.Of(v).EndsOutside(ctx, time.Now().Add(-max(q.Waited, 0)))
	switch {
	case fault.Is[*archive.Fork](err), errors.Is(err, uploader.ErrUnrestorable):
		return archiveEnd{Loss: err.Error()}, nil
	case errors.Is(err, uploader.ErrAuditing):
		return archiveEnd{Auditing: true}, nil
	case errors.Is(err, uploader.ErrIdle):
		return archiveEnd{}, nil
	case err != nil:
		return archiveEnd{}, err
	}
	return archiveEnd{Outside: outside, Archive: v.Archived()}, nil
}

func (s *service) confirmBackup(ctx context.Context, _ relay.None) (client.CurrentBackup, error) {
	v, err := s.host.Server.Host().Called(ctx)
	if err != nil {
		return client.CurrentBackup{}, err
	}
	precondition, err := v.Confirm(ctx)
	if err != nil {
		return client.CurrentBackup{}, err
	}
	if precondition.Epoch.Server != s.host.Server.ID() { // a slave may lack the newest records
		return client.CurrentBackup{}, fmt.Errorf("%w: server %s is no longer the master of %s", replica.ErrRefused, s.host.Server.ID(), v.Name())
	}
	number := max(precondition.AsOf, v.State().Committed)
	return client.CurrentBackup{Server: s.host.Server.ID().String(), UUID: v.UUID().String(), Number: uint64(number), Archive: v.Archived()}, nil
}

func (s *service) pendingRemovals(ctx context.Context, _ *operation.Input) (out client.PendingRemovals, _ error) {
	scope := s.host.Server.Scope(ctx)
	pending, obstacle := s.host.Server.Uploader().PendingRemovals()
	for _, v := range pending {
		if scope.HasBackup(v.ID, v.Project) {
			out.Volumes = append(out.Volumes, cmp.Or(v.Name, v.ID.String()))
		}
	}
	if obstacle != nil && len(out.Volumes) > 0 && !scope.Limited() { // the error may name a volume of another project
		out.Failure = obstacle.Error()
	}
	if len(out.Volumes) == 0 && !scope.Limited() {
		denied, err := s.settings.Flush(ctx)
		out.SettingsDenied = denied
		if err != nil {
			out.Settings = err.Error()
		}
	}
	return out, nil
}
