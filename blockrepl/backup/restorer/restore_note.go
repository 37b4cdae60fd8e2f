package restorer

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: restore.go. Does: notes in a volume's roster how far its restore has come, and at the end which archived
// volume it continues. Goes to: the next run of the command, at any member.
//
// A note of progress names its job, and counts only for the job that directly follows that one. So a late note from a
// job that was cut off can make the restore start over, but can never corrupt the content.

// noteStep changes settings of a volume, at its master.
var noteStep = populate.Step[roster.Settings, relay.None]("note-restore")

const (
	// The interval between two notes of a restore's progress is a tenth of the restore's time so far, within these
	// bounds.
	noteEveryMin, noteEveryMax = time.Second, time.Minute
	// noteTimeouts bounds how long mustNote retries, as a multiple of the peer timeout. That is long enough for a new
	// master to take over.
	noteTimeouts = 10
	// notePause separates the attempts of mustNote.
	notePause = 100 * time.Millisecond
)

func serveNote(ctx context.Context, v *volume.Volume, changes roster.Settings) (relay.None, error) {
	return relay.None{}, v.SetSettings(ctx, changes)
}

// note asks the master of v to change settings in its roster.
func (s *Service) note(ctx context.Context, v *volume.Volume, changes roster.Settings) error {
	st := v.State()
	master := cmp.Or(st.Roster.Master(), s.server.ID())
	_, err := noteStep.On(v.Name(), v.UUID()).Command(ctx, s.server.Relay, master, changes)
	return err
}

// mustNote changes settings in the roster of v like note, and retries for up to noteTimeouts peer timeouts.
func (s *Service) mustNote(ctx context.Context, v *volume.Volume, changes roster.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, noteTimeouts*s.server.Host().PeerTimeout)
	defer cancel()
	for {
		err := s.note(ctx, v, changes)
		if err == nil {
			return nil
		}
		if !clock.Sleep(ctx, notePause) {
			return fmt.Errorf("note the restore in volume %s: %w", v.Name(), err)
		}
	}
}

// resumable reports whether a restore into v can be resumed, which is so only for a partial volume. A restore into any
// other volume keeps the volume's first frontBytes in memory until the end, and an interruption loses them.
func resumable(v *volume.Volume) bool { return strings.HasSuffix(v.Name(), client.PartialSuffix) }

// resumablePart returns the plan whose progress is noted, and the prefix of its marks. In a restore with snapshots that
// is the first stage, and the prefix keeps a restore of another state from using the note.
func (r *restoration) resumablePart() (_ *restore.Plan, prefix string) {
	if !r.inStages {
		return r.plan.Plan, ""
	}
	first := r.plan.series[0]
	return first.Plan, fmt.Sprintf("%s%d:", volume.StagesWord, first.Snapshot.Number)
}

func (r *restoration) progressNote() roster.Settings {
	plan, prefix := r.resumablePart()
	return roster.Settings("").With(roster.KeyRestoring, r.job.ID+","+prefix+plan.Mark())
}

// noteStart replaces the earlier job's notes, so that the volume no longer counts as completely restored.
func (r *restoration) noteStart(ctx context.Context) error {
	return r.mustNote(ctx, r.v, r.progressNote().With(roster.KeyContinues, ""))
}

// resume continues the plan where the earlier job has stopped, if that job's note allows it.
func (r *restoration) resume(earlier *populate.Job) bool {
	id, mark, _ := strings.Cut(r.v.State().Roster.Settings.Get(roster.KeyRestoring), ",")
	if earlier == nil || earlier.ID != id || !mayContinue(&r.job, earlier.At, earlier.Seq) {
		return false
	}
	plan, prefix := r.resumablePart()
	mark, same := strings.CutPrefix(mark, prefix)
	return same && plan.Resume(mark)
}

// mayContinue reports whether job j may build on a restore of the moment at that was to end with record seq.
func mayContinue(j *populate.Job, at string, seq uint64) bool { return at == j.At && seq <= j.Seq }

// noteNowAndThen returns a function to call after each step of a plan. From time to time it flushes the writes, and notes
// the progress.
func (r *restoration) noteNowAndThen(ctx context.Context, flush func() error) func() {
	began := time.Now()
	noted := began
	return func() {
		if time.Since(noted) >= min(max(time.Since(began)/10, noteEveryMin), noteEveryMax) && flush() == nil {
			_ = r.note(ctx, r.v, r.progressNote()) // if this fails, the previous note of progress is still valid
			noted = time.Now()
		}
	}
}

// Restored describes what a restore into v would overwrite.
func Restored(ctx context.Context, v *volume.Volume) (r client.Restored, err error) {
	if _, err := v.ImageSize(); err != nil {
		return r, err
	}
	if err := v.CheckNoStandby(); err != nil {
		return r, err
	}
	table, err := v.CurrentWriters(ctx)
	if err != nil {
		return r, err
	}
	r.Client = populate.WriterGenerations(table).Client()
	if j := populate.WriterGenerations(table).Owner(); j != nil && j.Kind == writers.JobRestore {
		r.SourceUUID = j.Source.String()
		r.To = j.At
		r.Number = j.Seq
		r.Done = j.Done && (r.Client != "" || v.State().Roster.Settings.Get(roster.KeyContinues) != "")
	} else if populate.IsRestoredFromStagingImages(v, table) {
		restoredFromStagingImages(v.State().Roster.Settings, &r)
	}
	r.WithSnapshots = r.Done && v.State().Roster.Settings.Get(roster.KeyRestoring) == withSnapshotsNote
	r.Unused = len(table) == 0 && !wire.Prefilled(v.UUID())
	r.Pinned = v.Pinned() != ""
	if !r.Blank() {
		return r, nil
	}
	conn, err := v.ConnectSelf(ctx, volume.InitIdentity)
	if err != nil {
		return r, err
	}
	defer conn.Close()
	r.Unused, err = conn.IsZero(ctx)
	return r, err
}
