package refill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume clone command. Does: creates NAME.partial, copies the bookmark into it,
// turns its history on, and renames it to NAME. Goes to: the servers of the new volume.
//
// The name is the only record of an unfinished clone. After any interruption the same command
// resumes it, and removing the volume abandons it.

const (
	// partTime is how long one CopyPart works. It sets the interval of progress reports and the
	// work repeated after a failure.
	partTime = 2 * time.Second
	// retryDelay is the pause before the next server takes over the copy.
	retryDelay = time.Second
)

// Clone runs a whole clone, and stops when ctx ends. It calls progress once the partial volume exists
// and after each part; from the first call on, errors are of type *client.CloneError.
//
// Each step is an admin request, because it may have to run on another server, even one of an
// older version. This server need not have either volume. If creator is not "", that server creates the
// partial volume.
func (s *Service) Clone(ctx context.Context, creator, source string, q client.CloneRequest, progress func(client.CloneReport, client.WorkStatus)) (r client.CloneReport, err error) {
	self, path := s.server.ID().String(), "/v1"
	if creator != "" {
		path += "/servers/" + url.PathEscape(creator)
	}
	path += "/volumes/" + url.PathEscape(source) + "/clone" // served by CreatePartial
	if r, err = relay.PostLong[client.CloneReport](ctx, s.server.Relay, s.server.ID(), path, q); err != nil || q.DryRun {
		return r, err
	}
	if err = s.copyAll(ctx, &r, func(w client.WorkStatus) { progress(r, w) }); err == nil {
		err = s.startHistory(ctx, &r)
	}
	if err != nil {
		return r, &client.CloneError{Partial: r.Partial, Err: err}
	}
	if _, err := post[client.RenameReport](ctx, s, self, r.Partial, "rename", client.RenameRequest{To: r.Volume}); err != nil {
		return r, &client.CloneError{Partial: r.Partial, Copied: true, Err: err}
	}
	r.Partial = ""
	return r, nil
}

func post[Report any](ctx context.Context, s *Service, server, volume, command string, request any) (none Report, err error) {
	id, err := record.ParseServerID(server)
	if err != nil {
		return none, err
	}
	return relay.PostLong[Report](ctx, s.server.Relay, id, relay.VolumePath(volume, record.VolumeID{}, command), request)
}

// CreatePartial creates the partial volume for a clone of v, or finds the one from an earlier attempt. o
// holds the requested servers, if any.
func (s *Service) CreatePartial(ctx context.Context, v *server.Volume, q *client.CloneRequest, o server.VolumeOptions) (r client.CloneReport, err error) {
	r = client.CloneReport{Volume: q.To, Source: v.Name(), Partial: q.To + client.PartialSuffix}
	if !client.ValidName(q.To) || !client.ValidName(r.Partial) {
		return r, fmt.Errorf("%w: name %q: %w; while it is copied, it is called %q", server.ErrBadRequest, q.To, server.ErrName, r.Partial)
	}
	if q.DryRun {
		defer func() { r.Partial = "" }() // a client would begin to copy into it
	}
	back, err := v.Timeline().LookBack(ctx, q.At)
	if err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrNotFound, err)
	}
	r.Bookmark = back.Bookmark
	back.Close()
	if r.HistorySeconds, err = historyOf(ctx, v, q.HistorySeconds); err != nil {
		return r, err
	}
	if err := s.server.Lifecycle().Free(q.To, record.VolumeID{}); err != nil {
		return r, err
	}
	if at, there := s.server.Lifecycle().Holder(ctx, q.To, false); there {
		return r, fmt.Errorf("%w: server %v has %s", server.ErrExists, at, q.To)
	}
	if p := s.server.Volume(r.Partial); p != nil && p.Size() != r.Bookmark.SizeBytes {
		return r, fmt.Errorf("%w: an earlier try has left %s with %d bytes, and %d are needed; remove it first: blockrepl volume remove %s",
			server.ErrExists, r.Partial, p.Size(), r.Bookmark.SizeBytes, r.Partial)
	} else if p != nil {
		view, err := p.ViewSoon(ctx)
		r.Servers = copiesOf(&view)
		return r, err
	}
	if at, there := s.server.Lifecycle().Holder(ctx, r.Partial, false); there {
		r.Servers = []string{at.String()}
		return r, nil
	}
	view, err := v.ViewSoon(ctx)
	if err != nil {
		return r, err
	}
	if len(o.Servers) == 0 {
		view.Config.Roster = view.Config.Appoint(view.Config.Move.To, 0) // a move adds a member only for a while
		o.Placement = view.Config.Placement
		placeLike(&o, &view, r.Bookmark.Servers)
	}
	o.Keep, o.Shared = view.Config.Keep, view.Config.Shared
	if o.OnDegraded = view.Config.OnDegraded; o.OnDegraded == roster.Majority {
		o.OnDegraded = 0 // the default, which is majority if there are enough servers
	}
	o.Name, o.Size = r.Partial, r.Bookmark.SizeBytes
	o.Image = filepath.Base(datadir.ImageFile("", q.To)) // the rename does not move the file
	create := s.server.CreateVolume
	if q.DryRun {
		create = s.server.PlanVolume
	}
	o, err = create(ctx, o, q.Force)
	for _, id := range slices.Concat(o.Servers, o.Async) {
		r.Servers = append(r.Servers, id.String())
	}
	return r, err
}

// copiesOf returns the servers that have a copy of a volume, master first.
func copiesOf(view *replica.View) (names []string) {
	for _, m := range view.Config.Members {
		switch {
		case m.ID == view.Config.Master():
			names = slices.Insert(names, 0, m.ID.String())
		case m.Role != roster.Witness:
			names = append(names, m.ID.String())
		}
	}
	return names
}

// placeLike places a clone on the servers of its source. The first server leads and copies, so it should have
// the old content and preferably not be the source's busy master.
func placeLike(o *server.VolumeOptions, view *replica.View, have []string) {
	for _, m := range view.Config.Members {
		switch m.Role {
		case roster.Witness:
			o.Witnesses = append(o.Witnesses, m.ID)
		case roster.Async:
			o.Async = append(o.Async, m.ID)
		default:
			o.Servers = append(o.Servers, m.ID)
		}
	}
	after := func(id record.ServerID) int {
		switch {
		case !slices.Contains(have, id.String()):
			return 2
		case id == view.Config.Master():
			return 1
		}
		return 0
	}
	slices.SortStableFunc(o.Servers, func(a, b record.ServerID) int { return cmp.Compare(after(a), after(b)) })
}

// historyOf returns the length of the clone's history, which defaults to the source's.
func historyOf(ctx context.Context, v *server.Volume, wanted *int64) (seconds int64, err error) {
	if wanted != nil {
		if err := timeline.CheckHistory(time.Duration(min(*wanted, math.MaxInt64/int64(time.Second))) * time.Second); err != nil {
			return 0, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		return *wanted, nil
	}
	list, _ := v.Timeline().AllBookmarks(ctx)
	for _, h := range list.History {
		seconds = max(seconds, h.WantedSeconds)
	}
	return seconds, nil
}

// copyAll requests one part after another. When a server fails, the next one continues; the copy
// fails when all have failed in a row.
func (s *Service) copyAll(ctx context.Context, r *client.CloneReport, progress func(client.WorkStatus)) error {
	began, total := time.Now(), r.Bookmark.SizeBytes
	progress(client.WorkStatus{What: "clone", TotalBytes: total})
	if len(r.Servers) == 0 {
		return errors.New("no server has a copy of it yet")
	}
	q := client.FillRequest{Source: r.Source, Seq: r.Bookmark.Seq, Servers: r.Bookmark.Servers}
	for i, failures := 0, 0; q.Offset < total; {
		part, err := post[client.FillReport](ctx, s, r.Servers[i], r.Partial, "fill", q) // served by CopyPart
		if err == nil && (part.Next <= q.Offset || part.Next > total) {
			err = fmt.Errorf("server %s copied from byte %d to %d of %d", r.Servers[i], q.Offset, part.Next, total)
		}
		if err != nil {
			if failures++; failures > len(r.Servers) || !clock.Sleep(ctx, retryDelay) {
				return err
			}
			i = (i + 1) % len(r.Servers)
			continue
		}
		failures, q.Offset = 0, part.Next
		left := time.Since(began).Seconds() / float64(q.Offset) * float64(total-q.Offset)
		progress(client.WorkStatus{What: "clone", DoneBytes: q.Offset, TotalBytes: total, LeftSeconds: left})
	}
	return nil
}

// CopyPart copies the source's old content into the partial volume v for partTime, starting at
// q.Offset. Blocks that an earlier attempt copied are not written again.
func (s *Service) CopyPart(ctx context.Context, v *server.Volume, q *client.FillRequest) (r client.FillReport, err error) {
	if _, err := v.ImageSize(); err != nil {
		return r, err
	}
	source, err := s.server.Lifecycle().Locate(ctx, q.Source, record.VolumeID{})
	if err != nil {
		return r, err
	}
	old, err := s.server.BorrowBookmark(ctx, source.Name, source.ID, client.Bookmark{Seq: q.Seq, Servers: q.Servers})
	if err != nil {
		return r, err
	}
	defer old.Close()
	conn, err := v.ConnectSelf(ctx, server.InitIdentity)
	if err != nil {
		return r, err
	}
	defer conn.Close()
	size := conn.Size()
	if q.Offset < 0 || q.Offset >= size {
		return r, fmt.Errorf("%w: offset %d of %d bytes", server.ErrBadRequest, q.Offset, size)
	}
	if err := checkUnused(ctx, v); err != nil {
		return r, err
	}
	w, slow, next := &writer{conn: conn}, s.throttle(v), q.Offset
	for start := time.Now(); err == nil && next < size && time.Since(start) < partTime; {
		var c copied
		began := time.Now()
		if c, err = w.copyOld(ctx, old, next, size); err == nil && !c.hole {
			err = slow.wait(ctx, c.bytes)
		}
		if next += c.bytes; err == nil && slow.busy() {
			err = w.flush()
			slow.rest(ctx, began)
		}
	}
	if err = cmp.Or(err, w.flush()); err == nil {
		err = checkUnused(ctx, v)
	}
	if err != nil {
		return r, err
	}
	conn.Leave()
	if err = conn.Close(); next == size {
		v.AwaitRelease(ctx)
	}
	return client.FillReport{Next: next}, err
}

// startHistory runs after the copy, because the history would otherwise keep every copied byte.
func (s *Service) startHistory(ctx context.Context, r *client.CloneReport) (err error) {
	if r.HistorySeconds == 0 {
		return nil
	}
	for _, server := range r.Servers {
		if _, err = post[client.SetReport](ctx, s, server, r.Partial, "set", client.SetRequest{HistorySeconds: &r.HistorySeconds}); err == nil {
			return nil
		}
	}
	return fmt.Errorf("start its history: %w", err)
}
