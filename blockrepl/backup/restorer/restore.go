package restorer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the restore command, with a plan from restore_plan.go. Does: replays an archive into an unused volume.
// Goes to: restore_local.go if a new volume may replace the unused one; otherwise populate.Load, and
// restore_note.go.

// restoration is one run of FromArchive.
type restoration struct {
	*Service
	source populate.Source
	v      *volume.Volume // the destination; after a restore from staging images the new volume, or nil if this server has yet to add it
	plan   *planned
	job    populate.Job
	report *client.FromArchiveReport

	ignoreSpace bool
	inStages    bool // the volume passes through the states of snapshots; see snapshots_run.go
	owns        bool // job has become the owner of the volume, so no later failure is a refusal
}

// FromArchive restores an archived state into v. If the archive's store becomes unreachable, it waits and resumes where
// it stopped. If v is a partial volume (NAME.partial), it also resumes an earlier run of the same request.
func (s *Service) FromArchive(ctx context.Context, v *volume.Volume, q client.FromArchiveRequest) (r client.FromArchiveReport, err error) {
	size, err := v.ImageSize()
	if err != nil {
		return r, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	if err := v.CheckNoStandby(); err != nil {
		return r, err
	}
	if err := s.server.Shares().CheckUnshared(v); err != nil {
		return r, err
	}
	began := time.Now()
	table, err := v.Writers(ctx)
	if err != nil {
		return r, err
	}
	if err := populate.WriterGenerations(table).CheckUnused(v.Name()); err != nil {
		return r, finding.Errorf("%w, and a restore never overwrites such a volume; restore it under another name: %v; or roll it back: blockrepl snapshot rollback %s@NAME|TIME",
			err, finding.Run("backup restore", "NEW", "--source", cmp.Or(q.Volume, v.Name())), v.Name())
	}
	if q.As != nil {
		if err := s.checkFinal(ctx, v, q.As); err != nil {
			return r, err
		}
	}
	plan, r, err := s.planRestore(ctx, v.Name(), v.UUID(), &q)
	if err != nil {
		return r, err
	}
	if err := checkSnapshotsOf(v, populate.WriterGenerations(table).Owner(), plan); err != nil {
		return r, err
	}
	inStages := q.WithSnapshots && resumable(v) && (len(plan.series) > 1 || hasRestoredSnapshots(v) || size < r.VolumeBytes)
	if need := r.VolumeBytes; size < need && !inStages {
		return r, finding.Errorf("%w: volume %s has %s, and the archived volume had %s; enlarge it first: %v",
			replica.ErrRefused, v.Name(), units.Bytes(size), units.Bytes(need), finding.Run("volume resize", v.Name(), fmt.Sprint(need)))
	}
	r.VolumeBytes = max(r.VolumeBytes, size)
	job, endJob := s.populate.StartJob(ctx, writers.JobRestore, plan.from.Volume, r.Number, q.To)
	defer endJob()
	if err := s.populate.Admit(ctx, v, table, &job); err != nil {
		return r, err
	}
	run := &restoration{Service: s, v: v, plan: plan, job: job, report: &r, ignoreSpace: q.IgnoreSpace, inStages: inStages}
	if q.DryRun {
		return r, nil
	}
	by := s.server.Uploader().Pinner(archive.Restoring, v.Name())
	by.All = inStages
	pin, err := plan.Pin(ctx, by)
	if err != nil {
		return r, notFound(err)
	}
	defer pin.Release()
	var made bool
	if q.As != nil && !inStages && run.mayStage(table, q.As.Name) {
		made, err = run.fromStagingImages(ctx, q.As)
	}
	if !made && err == nil {
		err = run.throughJournal(ctx)
	}
	if run.owns && client.IsRefusal(err) {
		err = fmt.Errorf("%w: volume %s now holds an unfinished restore: %w", replica.ErrIncomplete, v.Name(), err)
	}
	if err != nil {
		return r, withTamperingHint(ctx, s.server, q.ArchivePlace, pin.Explain(err), plan.from.Volume)
	}
	r.Done = true
	if !strings.HasPrefix(v.Name(), client.DrillName("")) { // the directory would keep an entry for each drill
		restored := cmp.Or(directory.ParseUUID(r.UUID), v.UUID()) // a restore from staging images has made another volume
		s.server.Shares().Remember(restored, r.Share)
	}
	r.Seconds = time.Since(began).Seconds()
	if run.v != nil {
		run.v.PostNote(&replica.Note{Text: replica.NoteRestored, Args: []any{"archive", r.From, "number", r.Number, "time", client.FormatTime(r.Time)}})
	}
	return r, nil
}

// takeOver makes this restore the owner of the volume, and returns the previous owner.
func (r *restoration) takeOver(ctx context.Context) (*populate.Job, error) {
	earlier, err := r.populate.TakeOver(ctx, r.v, &r.job)
	if errors.Is(err, volume.ErrStopped) { // the job's record may have reached a peer
		return nil, fmt.Errorf("%w: %w", replica.ErrUnknown, err)
	}
	r.owns = r.owns || err == nil
	return earlier, err
}

// throughJournal restores by writing the content to the volume as a client would, so that every write passes through
// the journal.
func (r *restoration) throughJournal(ctx context.Context) error {
	v := r.v
	dataBytes := r.dataBytes(ctx)
	release, err := r.populate.ReserveData(ctx, v.UUID(), storage.CopiesInSync(v), dataBytes, r.ignoreSpace)
	if err != nil {
		return err
	}
	defer release()
	if r.inStages {
		err = r.loadSeries(ctx)
	} else {
		r.source = populate.Source{From: r.report.From, Copy: r.replay}
		err = populate.Load(ctx, v, &r.source, r.begin)
	}
	if err != nil {
		return err
	}
	if err := r.mustNote(ctx, v, r.finalNote(v.Name())); err != nil {
		return fmt.Errorf("%w: volume %s has its content, but no record of its origin; type the command again: %w", replica.ErrIncomplete, v.Name(), err)
	}
	if status, err := v.StatusSoon(ctx); err == nil { // an error is ignored, because the restore has already succeeded
		r.report.UUID, r.report.State, r.report.Servers = status.Config.UUID.String(), client.VolumeState(status.State), populate.CopiesOf(&status)
	}
	return nil
}

// finalNote returns the roster settings for a completely restored volume of that name. They record which archived
// volume it continues, and clear the restore's progress.
func (r *restoration) finalNote(name string) roster.Settings {
	origin := archive.Origin{Volume: r.job.Source, Number: record.Seq(r.report.Number), Time: r.server.Wall(), SameName: isNamedAfter(name, r.plan.from.Name)}
	if _, ok := archive.ParsePosition(r.job.At); ok { // the number alone may mean a state of another history
		origin.Number = 0
	}
	// A restore also replaces a lost source if it uses the name that the source had at the restored time. That does not
	// apply to a source that still lives in this cluster, because such a source has given the name up.
	if source, _ := r.server.Directory().Metadata().Volume(r.job.Source); source.State != directory.Living && isNamedAfter(name, r.plan.called) {
		origin.SameName = true
	}
	progress := ""
	if r.report.WithSnapshots != nil {
		progress = withSnapshotsNote
	}
	return roster.Settings("").With(roster.KeyContinues, origin.String()).With(roster.KeyRestoring, progress).WithClaim(r.report.Claim)
}

// isNamedAfter reports whether name equals the source's name, apart from a suffix ".partial".
func isNamedAfter(name, source string) bool {
	return strings.TrimSuffix(name, client.PartialSuffix) == source
}

// begin reserves the volume for this restore, and decides whether to resume the previous job's work. It returns the id
// of this restore's job.
func (r *restoration) begin(ctx context.Context) (string, error) {
	earlier, err := r.takeOver(ctx)
	if err != nil {
		return "", err
	}
	r.source.Resumes = resumable(r.v) && r.resume(earlier)
	r.report.Resumed = r.source.Resumes
	if !r.source.Resumes && r.v.State().Roster.Settings.Get(roster.KeyContinues) == "" {
		return r.job.ID, nil
	}
	return r.job.ID, r.noteStart(ctx)
}

// replay passes the archived content to put, and notes the progress now and then if the restore can be resumed. It
// serves as the function populate.Source.Copy.
func (r *restoration) replay(ctx context.Context, put func(image.Change) error, flush func() error) error {
	to := r.destination(put)
	if flush != nil && (r.source.Resumes || resumable(r.v)) {
		return r.read(ctx, to, r.noteNowAndThen(ctx, flush))
	}
	to.front = make([]byte, min(frontBytes, r.report.SizeBytes))
	return r.read(ctx, to, func() {})
}

// read replays the archive into to, according to the plan. It calls stepped after each step of the plan.
func (r *restoration) read(ctx context.Context, to *restoreSink, stepped func()) error {
	work := r.v.BeginWork("restore", r.report.ReadBytes)
	from := r.report.From
	defer work.End()
	r.plan.Waits = func(err error) {
		work.Wait(err)
		if err != nil {
			r.v.Warn("the restore waits for the archive", "archive", from, "err", err)
		}
	}
	end, err := r.plan.Restore(ctx, to, func(steps int) {
		work.Reach(r.report.ReadBytes / int64(r.plan.Steps()) * int64(steps))
		stepped()
	})
	if err != nil {
		return fmt.Errorf("restore from %s: %w", from, err)
	}
	r.plan.describe(r.report, end, to.had)
	err = to.end()
	r.report.WrittenBytes = to.wrote
	return err
}

// frontBytes is how much of the volume's start a restore writes last. An interrupted restore thus shows no partition
// table or file system, and cannot be mistaken for a complete one. A partial volume does not need this, because its
// name shows that it is incomplete.
const frontBytes = 1 << 20

// restoreSink receives the content that an restore.Plan restores, and passes it on to put.
type restoreSink struct {
	put   func(image.Change) error
	size  int64 // size of the destination volume
	had   int64 // size of the archived volume
	wrote int64 // bytes written, excluding zeroes
	front []byte
	// blankFrom is the offset beyond which the destination holds only zeroes, so that Zero can skip that range.
	blankFrom int64
}

// destination returns the receiver for the content of this restore. It assumes that the volume holds only zeroes,
// unless the restore resumes an earlier run.
func (r *restoration) destination(put func(image.Change) error) *restoreSink {
	to := &restoreSink{put: put, size: r.report.VolumeBytes}
	if r.report.Resumed {
		to.blankFrom = to.size
	}
	return to
}

// Write turns blocks of zeroes into holes, so that a thin volume stays thin.
func (r *restoreSink) Write(p []byte, off int64) (err error) {
	for _, c := range image.Writes(p, off, true) {
		if c.Kind == record.KindWrite {
			err = r.writeData(c.Data, c.Off)
		} else {
			err = r.Zero(c.Off, c.Len)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *restoreSink) writeData(p []byte, off int64) error {
	r.wrote += int64(len(p))
	r.blankFrom = max(r.blankFrom, off+int64(len(p)))
	if off < int64(len(r.front)) {
		n := copy(r.front[off:], p)
		p = p[n:]
		off += int64(n)
	}
	if len(p) == 0 {
		return nil
	}
	return r.put(image.Change{Kind: record.KindWrite, Off: off, Len: int64(len(p)), Data: p})
}

func (r *restoreSink) Zero(off, n int64) error {
	if front := int64(len(r.front)); off < front {
		m := min(n, front-off)
		clear(r.front[off : off+m])
		off += m
		n -= m
	}
	if n == 0 || off >= r.blankFrom {
		return nil
	}
	return r.put(image.Change{Kind: record.KindTrim, Off: off, Len: n})
}

func (r *restoreSink) Resize(size int64) error {
	if size > r.size {
		return fmt.Errorf("%w: the volume has %s, but the archived volume grew to %s: enlarge it first", replica.ErrRefused, units.Bytes(r.size), units.Exact(size))
	}
	r.had = size
	return nil
}

func (r *restoreSink) end() error {
	for _, c := range slices.Backward(image.Writes(r.front, 0, false)) { // backwards, so that the volume's first sector is written last
		if err := r.put(c); err != nil {
			return err
		}
	}
	return nil
}
