package backup

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// Comes from: the table of routes. Does: reads an archive with the server's credentials, so that the operator needs none.
// Goes to: JSON.

// inArchive returns the Handler of a query that reads the archive which its parameters name, or else the server's own.
func inArchive[Answer any](s *service, do func(context.Context, objstore.Store, archive.Key, url.Values) (Answer, error)) operation.Handler {
	return operation.Get(func(ctx context.Context, in *operation.Input) (found Answer, err error) {
		q := in.Query
		asOf, err := asOfIn(q)
		if err != nil {
			return found, err
		}
		store, key, err := s.host.Server.OpenArchive(client.ArchivePlace{URL: q.Get("url"), Key: q.Get("key"), AsOf: asOf})
		if err == nil {
			found, err = do(ctx, store, key, q)
		}
		if err != nil {
			return found, &archiveError{err}
		}
		return found, nil
	})
}

// asOfIn returns the request's parameter as_of, or zero without it.
func asOfIn(q url.Values) (at time.Time, err error) {
	if q.Has("as_of") {
		if at, err = time.Parse(time.RFC3339Nano, q.Get("as_of")); err != nil {
			return at, fmt.Errorf("%w: as_of %q: want a time such as 2026-01-31T15:04:00Z", server.ErrBadRequest, q.Get("as_of"))
		}
	}
	return at, nil
}

// withHint adds a hint to an error, unless the hint is "".
func withHint(err error, hint string) error {
	if err == nil || hint == "" {
		return err
	}
	return fmt.Errorf("%w; %s", err, hint)
}

// archiveError is a failure to read the archive, as opposed to a refusal of this server.
type archiveError struct{ error }

func (e *archiveError) Unwrap() error { return e.error }

// FaultKind implements fault.Carrier.
func (*archiveError) FaultKind() fault.Kind {
	return fault.Kind{Cause: client.CauseArchive, Status: http.StatusBadGateway}
}

func (s *service) listArchive(ctx context.Context, store objstore.Store, key archive.Key, q url.Values) (client.ArchiveList, error) {
	list := client.ArchiveList{Archive: store.String(), Volumes: []client.ArchiveVolume{}}
	list.AsOf, _ = asOfIn(q) // inArchive has checked it
	all, err := s.host.Server.ReadCatalog(ctx, store, key)
	if err == nil {
		err = all.CheckKey()
	}
	if err != nil {
		return list, err
	}
	if all.Damage != nil {
		list.Damaged = all.Damage.Error()
	}
	name := q.Get("volume")
	scope := s.host.Server.Scope(ctx)
	metadata := s.host.Server.Directory().Metadata()
	suspects := all.Suspects()
	for _, e := range all.Entries {
		if name != "" && !e.Matches(name) {
			continue
		}
		v := archivedVolume(e, all.History)
		switch err := addOverview(ctx, all, &archive.Archive{Store: store, Key: key, Volume: e.Volume}, e, &v); {
		case archive.IsDamage(err):
			v.Missing = append(v.Missing, err.Error())
		case err != nil:
			return list, err
		}
		list.Volumes = append(list.Volumes, withinScope(scope, metadata, v, all))
		if len(v.Missing) > 0 || len(v.Spans) == 0 && !v.Unwritten {
			suspects = append(suspects, e.Volume)
		}
	}
	list.Tampering = s.host.Server.TamperingHint(ctx, store, key, suspects...)
	if name != "" && len(list.Volumes) == 0 {
		_, err := all.Only(name) // called for its error, which lists the archived volumes
		return list, withHint(err, list.Tampering)
	}
	return list, nil
}

func archivedVolume(e *inventory.Entry, history *terms.History) client.ArchiveVolume {
	v := client.ArchiveVolume{Volume: e.Name, UUID: e.Volume.String(), Cluster: e.Cluster, SizeBytes: e.Size, Written: e.Written, Spans: []client.ArchiveSpan{},
		Described: e.Described, Options: e.Options, Claim: e.Claim, Unwritten: e.Unwritten, Created: e.Created, Removed: e.Removed, Unlisted: e.Unlisted,
		ProjectID: e.ProjectID, Project: e.Project, Share: sharespec.FromArchive(e.Share)}
	// Check the label from the archive, because terminals will display it.
	if label := e.Options[option.Label]; label != option.Off && roster.CheckText(roster.KeyLabel, label) == nil {
		v.Label = label
	}
	for _, s := range e.Snapshots {
		v.Snapshots = append(v.Snapshots, client.ArchiveSnapshot{Name: s.Name, Number: uint64(s.Number), Time: s.Time, SizeBytes: s.Size, Held: s.Held, Expires: s.Expires})
	}
	if o := e.Continues; o != nil {
		v.Continues = &client.ArchiveOrigin{UUID: o.Volume.String(), Number: uint64(o.Number), Time: o.Time, Successor: o.Successor}
	}
	if h := e.Manifest; h != nil && len(h.Timelines) > 0 {
		v.Began = time.Unix(0, h.Timelines[0].From.Time).UTC()
	}
	for _, t := range history.Terms(e.Volume) {
		term := client.ArchiveTerm{Name: t.Name, How: string(t.How), From: t.From.UTC(), Until: t.Until.UTC()}
		if origin := t.Content.Origin.Volume; t.How == t.Content.Cause && !origin.IsZero() {
			term.OriginUUID = origin.String()
		}
		if t.Lasts() || t.Until.After(t.From) { // Skip an empty term, in which the volume got the name after another volume had taken its place.
			v.Terms = append(v.Terms, term)
		}
	}
	if by, replaced := history.ReplacedBy(e.Volume); replaced {
		v.ReplacedBy = by.String()
	}
	return v
}

// addOverview adds to v the volume's last sign of life, the periods that can be restored, and what the archive lacks.
func addOverview(ctx context.Context, all *inventory.Catalog, a *archive.Archive, e *inventory.Entry, v *client.ArchiveVolume) (err error) {
	v.Seen, err = all.Seen(ctx, a)
	// The servers' heartbeats drop a volume a week after its end, so fall back on the time of its description.
	if e.Described && v.Seen.Before(e.Written) {
		v.Seen = e.Written
	}
	if err != nil || e.Unwritten {
		return err
	}
	s := new(archive.Overview)
	if e.Manifest != nil {
		if s, err = a.Overview(ctx); err != nil {
			return err
		}
	}
	v.Missing = s.Missing
	shared, err := retention.HasShared(ctx, all, a, e.SameAs)
	if err != nil {
		return err
	}
	if same := e.SameAs; shared {
		v.Spans = append(v.Spans, client.ArchiveSpan{FirstNumber: uint64(same.First), LastNumber: uint64(same.Last), First: same.Since, Last: same.Until})
	} else if e.OnlyShares() {
		v.Missing = append(v.Missing, "the backup of the volume from which this one was cloned, which has expired or is lost")
	}
	for _, x := range s.Moments() {
		v.Spans = append(v.Spans, client.ArchiveSpan{FirstNumber: uint64(x.First.Seq), LastNumber: uint64(x.Last.Seq),
			First: time.Unix(0, x.First.Time).UTC(), Last: time.Unix(0, x.Last.Time).UTC(), Bases: len(x.Bases)})
	}
	for i := range e.Snapshots {
		v.Snapshots[i].Lacking = len(s.Lacking(e.Snapshots[i:i+1])) > 0 && !(shared && e.SameAs.Covers(e.Snapshots[i].Number))
	}
	return nil
}

// findArchived returns the archive's entry for a volume name. It prefers the volume that has the name in this cluster
// now. If that volume is empty, findArchived prefers a single other volume of that name with data, because a rebuilt
// cluster is about to restore that one.
func (s *service) findArchived(ctx context.Context, store objstore.Store, key archive.Key, name string) (*inventory.Entry, error) {
	var own *inventory.Entry
	// Use the directory, because this server may have no copy of the volume.
	for _, v := range s.host.Server.Directory().Metadata().Holders(name) {
		if !v.Opens(name) || !s.host.Server.Scope(ctx).HasVolume(v.Name, v.ID) {
			continue
		}
		e, err := inventory.ReadEntry(ctx, &archive.Archive{Store: store, Key: key, Volume: v.ID})
		if err == nil && !e.Unwritten || err != nil && !errors.Is(err, objstore.ErrMissing) {
			return e, err
		}
		own = e
	}
	e, err := s.resolveArchived(ctx, store, key, name)
	if own != nil && (err != nil || !e.Removed.IsZero()) {
		return own, nil
	}
	return e, err
}

// resolveArchived returns the volume that a name or an id means now, among the backups that the sender may see.
func (s *service) resolveArchived(ctx context.Context, store objstore.Store, key archive.Key, name string) (*inventory.Entry, error) {
	all, err := s.host.Server.ReadCatalog(ctx, store, key)
	if err != nil {
		return nil, err
	}
	return all.Find(name)
}

func (s *service) verifyArchive(ctx context.Context, store objstore.Store, key archive.Key, q url.Values) (out client.ArchiveCheck, err error) {
	name := q.Get("volume")
	if name == "" {
		return out, fmt.Errorf("%w: name a volume", server.ErrBadRequest)
	}
	h, err := s.findArchived(ctx, store, key, name)
	if archive.IsDamage(err) {
		err = withHint(err, s.host.Server.TamperingHint(ctx, store, key))
	}
	if err != nil {
		return out, err
	}
	a := &archive.Archive{Store: store, Key: key, Volume: h.Volume}
	c, err := restore.VerifyPinned(ctx, a, q.Has("data"), s.host.Server.Uploader().Pinner(archive.Verifying, ""))
	if err != nil {
		return out, err
	}
	out = client.ArchiveCheck{Volume: h.Name, Records: c.Segments, Bases: c.Bases, Chunks: c.Chunks, Snapshots: c.Snapshots, ReadBytes: c.Bytes, Damage: []string{}}
	out.Damage = append(out.Damage, c.Damage...)
	out.AsOf, _ = asOfIn(q) // inArchive has checked it
	if len(c.Damage) > 0 {
		out.Tampering = s.host.Server.TamperingHint(ctx, store, key, h.Volume)
	}
	return out, nil
}
