package refill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: clone.go, on this server or a peer. Does: runs one step of a clone on a server that has the volume.
// Goes to: package lifecycle, reserve.go and writer.go.

// partTime is how long one Fill works. It sets the interval of progress reports and the work repeated after a
// failure.
const partTime = 2 * time.Second

// CreatePartial creates the partial volume for a clone of v, or finds the one from an earlier run.
func (s *Service) CreatePartial(ctx context.Context, v *server.Volume, q client.CloneRequest) (r client.CloneReport, err error) {
	r = client.CloneReport{Volume: q.To, Source: v.Name(), SourceUUID: v.UUID().String(), Partial: q.To + client.PartialSuffix}
	var o server.VolumeOptions
	if err := o.SetServers(q.Servers, q.Witnesses, q.Async); err != nil {
		return r, err
	}
	if !client.ValidName(q.To) || !client.ValidName(r.Partial) {
		return r, fmt.Errorf("%w: name %q: %w; while it is copied, it is called %q", server.ErrBadRequest, q.To, server.ErrName, r.Partial)
	}
	if q.DryRun {
		defer func() { r.Partial, r.UUID = "", "" }() // a client would begin to copy into it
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
	if err := s.server.Lifecycle().Available(ctx, q.To); err != nil {
		return r, err
	}
	if at, there := s.server.Lifecycle().Holder(ctx, q.To, false); there {
		return r, fmt.Errorf("%w: server %v has %s", server.ErrExists, at, q.To)
	}
	if at, err := s.locate(ctx, r.Partial, ""); err == nil {
		job := s.describeJob(kindClone, v.UUID(), r.Bookmark.Seq, q.At)
		return r, s.findPartial(ctx, &at, &job, &r)
	}
	return r, s.newPartial(ctx, v, &q, o, &r)
}

// findPartial adds the existing partial volume to r. A server with a copy of it also predicts whether Reserve will
// admit job, for dry runs and for servers of 0.2.0, which skip that step.
func (s *Service) findPartial(ctx context.Context, at *lifecycle.Location, job *Job, r *client.CloneReport) error {
	r.UUID, r.Servers = at.ID.String(), []string{cmp.Or(at.Master, at.Source).String()}
	p := s.server.VolumeByID(at.ID)
	if p == nil {
		return nil
	}
	status, err := p.StatusSoon(ctx)
	if err != nil {
		return err
	}
	if copies := copiesOf(&status); len(copies) > 0 {
		r.Servers = copies
	}
	if err := checkPartial(p, r.Partial, r.Bookmark.SizeBytes); err != nil {
		return err
	}
	table, err := p.Writers(ctx)
	if err != nil {
		return err
	}
	return s.admit(ctx, p, table, job)
}

// copiesOf returns the servers that have a copy of a volume, master first.
func copiesOf(status *replica.Status) (names []string) {
	for _, m := range status.Config.Members {
		switch {
		case m.ID == status.Config.Master():
			names = slices.Insert(names, 0, m.ID.String())
		case m.Role != roster.Witness:
			names = append(names, m.ID.String())
		}
	}
	return names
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

// ReserveRequest is the request of ReserveStep.
type ReserveRequest struct {
	Job       Job    `json:"job"`
	Name      string `json:"name"`       // of the partial volume
	SizeBytes int64  `json:"size_bytes"` // of the bookmark
}

// ReserveReport is the answer to a ReserveRequest.
type ReserveReport struct {
	Servers []string `json:"servers"` // those with a copy, master first
	Copied  bool     `json:"copied"`  // an earlier run has copied everything
	// Members and Absent, those out of sync, are omitted by servers that cannot draft.
	Members []roster.Member `json:"members,omitempty"`
	Absent  []string        `json:"absent,omitempty"`
}

// Reserve makes a job the owner of the partial volume v.
func (s *Service) Reserve(ctx context.Context, v *server.Volume, q ReserveRequest) (r ReserveReport, err error) {
	if stored, ok := parseJob(q.Job.identity()); !ok || stored != q.Job || q.Job.Kind != kindClone || len(q.Job.identity()) > jobBytesMax {
		return r, fmt.Errorf("%w: job %q", server.ErrBadRequest, q.Job.identity())
	}
	if _, err := v.ImageSize(); err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrNotFound, err)
	}
	if err := checkPartial(v, q.Name, q.SizeBytes); err != nil {
		return r, err
	}
	if r.Copied, err = s.reserve(ctx, v, q.Job); err != nil {
		return r, err
	}
	status, err := v.StatusSoon(ctx)
	r.Servers, r.Members, r.Absent = copiesOf(&status), status.Config.Members, words(status.Config.OutOfSync())
	return r, err
}

// checkPartial returns an error unless v is still called name, and has the size of the bookmark.
func checkPartial(v *server.Volume, name string, sizeBytes int64) error {
	switch {
	case v.Name() != name:
		return fmt.Errorf("%w: %s has just been renamed to %s; see `blockrepl volume list`, then try again", replica.ErrRefused, name, v.Name())
	case v.Size() != sizeBytes:
		return fmt.Errorf("%w: %s has %d bytes, and this clone needs %d; choose another name; or, if nobody will finish it: blockrepl volume remove %[2]s",
			server.ErrExists, name, v.Size(), sizeBytes)
	}
	return nil
}

// Fill copies the source's old content into the partial volume v for partTime, starting at q.Offset. Blocks that
// an earlier run copied are not written again.
func (s *Service) Fill(ctx context.Context, v *server.Volume, q client.FillRequest) (r client.FillReport, err error) {
	if _, err := v.ImageSize(); err != nil {
		return r, err
	}
	table, err := v.CurrentWriters(ctx)
	if err != nil {
		return r, err
	}
	size := v.Size()
	if q.Offset < 0 || q.Offset >= size {
		return r, fmt.Errorf("%w: offset %d of %d bytes", server.ErrBadRequest, q.Offset, size)
	}
	job, err := s.jobOf(ctx, v, table, &q)
	if err != nil || job.done { // the answer to the last part was lost
		return client.FillReport{Next: size}, err
	}
	old, err := s.openSource(ctx, job, &q)
	if err != nil {
		return r, err
	}
	defer old.Close()
	conn, err := v.AttachSelf(ctx, server.InitIdentity, uint64(job.gen), writerTable(table).fence())
	if err != nil {
		return r, err
	}
	r.Next, err = s.copyPart(ctx, v, conn, old, q.Offset)
	if err = cmp.Or(err, conn.Close()); err != nil {
		return r, err
	}
	if r.Next == size && q.Job != "" {
		return r, complete(ctx, v, q.Job)
	}
	if table, err = v.Writers(ctx); err == nil {
		_, err = s.jobOf(ctx, v, table, &q)
	}
	if r.Next == size {
		v.AwaitRelease(ctx)
	}
	return r, err
}

// jobOf returns the job of a request, provided that it may write to v. A server of 0.2.0 sends none, and names
// the source instead.
func (s *Service) jobOf(ctx context.Context, v *server.Volume, table writerTable, q *client.FillRequest) (*Job, error) {
	if q.Job != "" {
		return ownedBy(v, table, q.Job)
	}
	source, err := s.locate(ctx, q.Source, "")
	if err != nil {
		return nil, err
	}
	j := s.describeJob(kindClone, source.ID, q.Seq, "")
	return &j, s.admit(ctx, v, table, &j)
}

// openSource opens the state that a job copies. It looks up the source's current name for servers of 0.2.0.
func (s *Service) openSource(ctx context.Context, j *Job, q *client.FillRequest) (*timeline.LookBack, error) {
	source, err := s.server.Lifecycle().Locate(ctx, q.Source, j.Source)
	if errors.Is(err, server.ErrNotFound) {
		return nil, fmt.Errorf("%w: the source %s (uuid %s) was removed, or its servers do not answer", server.ErrNotFound, q.Source, j.Source)
	} else if err != nil {
		return nil, err
	}
	return s.server.BorrowBookmark(ctx, source.Name, j.Source, client.Bookmark{Seq: j.Seq, Servers: q.Servers})
}

// copyPart copies from off on for partTime, and returns the offset that it has reached.
func (s *Service) copyPart(ctx context.Context, v *server.Volume, conn *server.Conn, old *timeline.LookBack, off int64) (next int64, err error) {
	w, slow, size := &writer{conn: conn}, s.throttle(v), conn.Size()
	for start := time.Now(); err == nil && off < size && time.Since(start) < partTime; {
		var c copied
		began := time.Now()
		if c, err = w.copyOld(ctx, old, off, size); err == nil && !c.hole {
			err = slow.wait(ctx, c.bytes)
		}
		if off += c.bytes; err == nil && slow.busy() {
			err = w.flush()
			slow.rest(ctx, began)
		}
	}
	return off, cmp.Or(err, w.flush())
}
