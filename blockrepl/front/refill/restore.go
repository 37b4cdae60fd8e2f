package refill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/blockrepl/volume/timeline"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the restore command. Does: replays an archive into an unused volume. Goes to: the loader of
// init.go.

// PlanRestore is a dry run of FromArchive for a volume that does not exist yet.
func (s *Service) PlanRestore(ctx context.Context, volume string, q *client.FromArchiveRequest) (r client.FromArchiveReport, err error) {
	plan, at, err := s.planRestore(ctx, volume, record.VolumeID{}, q)
	if err != nil {
		return r, err
	}
	r = planned(plan, at, q)
	r.Volume, r.VolumeBytes = volume, max(plan.Head.Size, r.SizeBytes)
	return r, nil
}

func planned(plan *archive.Plan, at string, q *client.FromArchiveRequest) client.FromArchiveReport {
	return client.FromArchiveReport{From: at, Options: plan.Head.Options, SourceUUID: plan.Head.Volume.String(), Number: uint64(plan.End.Seq), Time: time.Unix(0, plan.End.Time).UTC(),
		SizeBytes: plan.Base.Size, ReadBytes: int64(plan.Steps()) * archive.ChunkBytes, Lost: q.To == "" && plan.Line < len(plan.Head.Lines)-1}
}

// FromArchive restores an archived state into v. If the store becomes unreachable, it waits and resumes where
// it stopped.
func (s *Service) FromArchive(ctx context.Context, v *volume.Volume, q client.FromArchiveRequest) (r client.FromArchiveReport, err error) {
	size, err := v.ImageSize()
	if err != nil {
		return r, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	began := time.Now()
	table, err := v.Writers(ctx)
	if err != nil {
		return r, err
	}
	if err := writerTable(table).checkUnused(v.Name()); err != nil {
		return r, fmt.Errorf("%w, and an archive replaces nothing; restore it under another name: blockrepl backup restore NEW --source %s; or roll it back: blockrepl snapshot rollback %s@NAME|TIME", err, cmp.Or(q.Volume, v.Name()), v.Name())
	}
	plan, at, err := s.planRestore(ctx, v.Name(), v.UUID(), &q)
	if err != nil {
		return r, err
	}
	r = planned(plan, at, &q)
	r.Volume, r.VolumeBytes = v.Name(), size
	if need := max(plan.Head.Size, r.SizeBytes); r.VolumeBytes < need { // it may have grown after the base
		return r, fmt.Errorf("%w: volume %s has %d bytes, and that of the archive had %d: blockrepl volume resize %s %d", replica.ErrRefused, v.Name(), r.VolumeBytes, need, v.Name(), need)
	}
	job, endJob := s.startJob(ctx, kindRestore, plan.Head.Volume, r.Number, q.To)
	defer endJob()
	if err := s.admit(ctx, v, table, &job); err != nil || q.DryRun {
		return r, err
	}
	reserve := func(ctx context.Context) (string, error) {
		_, err := s.reserve(ctx, v, job)
		return job.ID, err
	}
	var end archive.TimedPos
	from := &content{from: at, copy: func(ctx context.Context, put func(image.Change) error) error {
		work := v.BeginWork("restore", r.ReadBytes)
		defer work.End()
		to := &restored{put: put, size: r.VolumeBytes, front: make([]byte, min(frontBytes, r.SizeBytes))}
		plan.Waits = func(err error) {
			work.Wait(err)
			if err != nil {
				v.Warn("the restore waits for the archive", "archive", at, "err", err)
			}
		}
		end, err = plan.Restore(ctx, to, func(steps int) { work.Reach(int64(steps) * archive.ChunkBytes) })
		if err != nil {
			return fmt.Errorf("restore from %s: %w", at, err)
		}
		r.SizeBytes = to.had
		err := to.end()
		r.WrittenBytes = to.wrote
		return err
	}}
	if _, err := v.Init(ctx, client.InitCopy, loader{v, func() (*content, error) { return from, nil }, reserve}); err != nil {
		return r, err
	}
	r.Number, r.Time, r.Done = uint64(end.Seq), time.Unix(0, end.Time).UTC(), true
	r.Seconds = time.Since(began).Seconds()
	if status, err := v.StatusSoon(ctx); err == nil { // the restore has succeeded either way
		r.UUID, r.State, r.Servers = status.Config.UUID.String(), client.VolumeState(status.State), copiesOf(&status)
	}
	v.PostNote(&replica.Note{Text: replica.NoteRestored, Args: []any{"archive", at, "number", r.Number, "time", r.Time}})
	return r, nil
}

// planRestore plans the restore of the requested moment into the volume with that name and uuid.
func (s *Service) planRestore(ctx context.Context, name string, own record.VolumeID, q *client.FromArchiveRequest) (plan *archive.Plan, at string, err error) {
	store, key, err := s.server.OpenArchive(q.ArchivePlace)
	if err != nil {
		return nil, "", err
	}
	var m client.Moment
	now := s.server.Wall().Local()
	if q.To != "" {
		if m, err = client.ParseMoment(q.To, now); err == nil {
			err = timeline.CheckPast(m, now)
		} else if !errors.Is(err, client.ErrUnclearTime) {
			err = fmt.Errorf("an archive has no %q: want a number, a time such as 2026-01-31T15:04, or how long ago, such as -15m", q.To)
		}
		if err != nil {
			return nil, "", fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
	}
	number := record.Seq(m.Seq)
	if q.Volume != "" {
		name = q.Volume
	}
	head, err := archive.Find(ctx, store, key, name, own)
	if err != nil {
		return nil, "", notFound(err)
	}
	a := &archive.Archive{Store: store, Key: key, Volume: head.Volume}
	if q.To != "" && number == 0 {
		plan, err = a.PlanAt(ctx, m.Time, now)
	} else {
		plan, err = a.Plan(ctx, func(seq record.Seq, _ int64) bool { return number == 0 || seq <= number })
	}
	if err != nil {
		return nil, "", notFound(err)
	}
	if !plan.Reaches(number) {
		return nil, "", fmt.Errorf("%w: the archive does not have number %d of volume %s; the last one before it is %d", server.ErrNotFound, number, name, plan.End.Seq)
	}
	return plan, store.String(), nil
}

func notFound(err error) error {
	switch {
	case errors.Is(err, archive.ErrMissing), errors.Is(err, archive.ErrNoPoint), errors.Is(err, archive.ErrGap):
		return fmt.Errorf("%w: %w", server.ErrNotFound, err)
	case errors.Is(err, archive.ErrSeveral), errors.Is(err, archive.ErrKey), errors.Is(err, stamps.ErrOutOfOrder):
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return err
}

// frontBytes is the size of the volume's start, which is written last. An interrupted restore thus shows no
// partition table or file system, and cannot be mistaken for a complete one.
const frontBytes = 1 << 20

// restored is the destination of an archive.Plan.
type restored struct {
	put   func(image.Change) error
	size  int64 // of the destination
	had   int64 // size of the archived volume
	wrote int64 // bytes, excluding zeroes
	front []byte
}

func (r *restored) Write(p []byte, off int64) error {
	r.wrote += int64(len(p))
	if off < int64(len(r.front)) {
		n := copy(r.front[off:], p)
		p, off = p[n:], off+int64(n)
	}
	if len(p) == 0 {
		return nil
	}
	return r.put(image.Change{Kind: record.KindWrite, Off: off, Len: int64(len(p)), Data: p})
}

func (r *restored) Zero(off, n int64) error {
	if front := int64(len(r.front)); off < front {
		m := min(n, front-off)
		clear(r.front[off : off+m])
		off, n = off+m, n-m
	}
	if n == 0 {
		return nil
	}
	return r.put(image.Change{Kind: record.KindTrim, Off: off, Len: n})
}

func (r *restored) Resize(size int64) error {
	if size > r.size {
		return fmt.Errorf("%w: the volume has %d bytes, and grew to %d then: enlarge it first", replica.ErrRefused, r.size, size)
	}
	r.had = size
	return nil
}

func (r *restored) end() error {
	if record.IsZero(r.front) {
		return nil
	}
	return r.put(image.Change{Kind: record.KindWrite, Len: int64(len(r.front)), Data: r.front})
}
