package restorejob

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the cluster's directory. Does: converts between a restore job and its rows in the directory, and chooses
// the slot of a new job, without I/O. Goes to: the directory, and the report.
//
// The bodies of the rows are the JSON of specBody and of volumeRow. Unknown fields are ignored, and a job whose spec
// has another format is left alone.

const (
	rowFormat = 1
	// snapshotsFormat is the format of a job that restores snapshots too.
	snapshotsFormat = 2
	// hasOutcome is the Version of a volume's row once the volume has an outcome, such as restored or failed.
	hasOutcome = 1
	// endedKept is how long after a job's end a new job leaves its slot, and so its report, untouched, provided that
	// another slot is available.
	endedKept = 10 * time.Minute
	// textMax bounds a stored reason, piece of advice or note, in bytes, so that a row fits into one entry of the
	// directory.
	textMax = 1000
)

// spec describes a restore job as a whole. It is stored as row 0 of the job's slot in the directory; the further rows
// are the job's volumes.
type spec struct {
	backupmeta.Restore // Body is not kept up to date; entry encodes specBody anew
	specBody
}

type specBody struct {
	Format int `json:"format"`
	// Request is the operator's request, with a relative time turned into an absolute one. TypedAt is the moment as the
	// operator typed it.
	Request client.RestoreJobRequest `json:"request"`
	TypedAt string                   `json:"typed_at,omitempty"`
	// Operator has started the job, if that was an identity which is limited to projects (rule J7).
	Operator  *access.Identity `json:"operator,omitempty"`
	Archive   string           `json:"archive"` // the archive's name, for display
	Cluster   string           `json:"cluster"`
	Damaged   string           `json:"damaged,omitempty"`
	Tampering string           `json:"tampering,omitempty"`
	// Settings says what the start of the job has taken over besides the volumes.
	Settings *client.AdoptedSettings `json:"settings,omitempty"`
	// Blind has the reason for each server that could not read the archive at the start.
	Blind    map[string]string `json:"blind,omitempty"`
	Volumes  int               `json:"volumes"` // the number of volume rows that follow row 0
	Server   record.ServerID   `json:"server"`  // the server that runs the job
	Canceled bool              `json:"canceled,omitempty"`
	EndedAt  time.Time         `json:"ended_at,omitzero"`
}

// volumeRow is the stored state of one archived volume in a restore job.
type volumeRow struct {
	client.RestoreJobVolume
	// Source is the archived volume that is requested. It differs from SourceUUID if an earlier job has restored the
	// volume, and the archive has that new volume by now.
	Source string `json:"source,omitempty"`
	// Reads is the archived volume whose objects the restore reads: Source, or an earlier volume that Source continues.
	Reads string `json:"reads,omitempty"`
	// Existed is set if the job restores into a volume that existed under that name before.
	Existed bool `json:"existed,omitempty"`
	// GivesUp has the uuids of the unreachable volumes that the job may remove (J5).
	GivesUp  []string `json:"gives_up,omitempty"`
	NoBackup bool     `json:"no_backup,omitempty"` // the archived volume has backup=no
}

func (v *volumeRow) isPending() bool { return v.Outcome == "" }

// fail sets the volume's outcome to failed, with the reason and the advice from err.
func (v *volumeRow) fail(err error) {
	v.Reason = err.Error()
	v.Outcome = client.RestoreFailed
	v.Next = ""
	v.Code = ""
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Error() == err.Error() {
		v.Reason = e.Text
		v.Next = e.Next
		v.Code = e.Code
	}
	if v.Code == client.CodeTimeout || v.Code == client.CodeIncomplete {
		v.Code = "" // cleared, because err may come from a mere query; only the attempt knows whether it has changed anything
	}
}

// specsIn returns the restore jobs in the directory's metadata, ordered by slot, including those that have ended.
func specsIn(t *directory.Metadata) (list []*spec) {
	for slot := range backupmeta.RestoreSlots {
		if o := specAt(t, slot); o != nil {
			list = append(list, o)
		}
	}
	return list
}

// specAt returns the job in a slot, or nil if there is none that this program can read.
func specAt(t *directory.Metadata, slot int) *spec {
	row, ok := backupmeta.RestoreIn(t, slot, 0)
	o := &spec{Restore: row}
	if !ok || json.Unmarshal(row.Body, &o.specBody) != nil || o.Format != formatOf(&o.Request) {
		return nil
	}
	return o
}

func formatOf(q *client.RestoreJobRequest) int {
	if q.WithSnapshots {
		return snapshotsFormat
	}
	return rowFormat
}

func runningIn(t *directory.Metadata) []*spec {
	return slices.DeleteFunc(specsIn(t), func(o *spec) bool { return o.Ended })
}

func specKeys() (keys []directory.Key) {
	for slot := range backupmeta.RestoreSlots {
		keys = append(keys, backupmeta.RestoreKey(slot, 0))
	}
	return keys
}

func (o *spec) entry() directory.Entry {
	row := o.Restore
	row.Body, _ = json.Marshal(o.specBody) // cannot fail for strings, numbers and a time
	return row.Entry()
}

// end returns a copy of the spec that marks the job as ended.
func (o spec) end(canceled bool, now time.Time) *spec {
	o.Ended = true
	o.Canceled = canceled
	o.EndedAt = now.UTC()
	return &o
}

// volumeEntry returns the directory entry for the job's volume with that index. It shortens texts and lists that would
// not fit in an entry.
func (o *spec) volumeEntry(index int, v volumeRow) directory.Entry {
	row := backupmeta.Restore{Slot: o.Slot, Row: index + 1, Run: o.Run, Job: o.Job, Takeovers: o.Takeovers}
	if !v.isPending() {
		row.Version = hasOutcome
	}
	v.Reason = clip(v.Reason)
	v.Next = clip(v.Next)
	v.Notes = slices.Clone(v.Notes)
	for i := range v.Notes {
		v.Notes[i] = clip(v.Notes[i])
	}
	for {
		row.Body, _ = json.Marshal(v) // cannot fail for strings, numbers and times
		switch {
		case row.Entry().Check() == nil:
			return row.Entry()
		case len(v.Snapshots) > 1:
			v.Snapshots = v.Snapshots[len(v.Snapshots)/2:] // keep the newer half
		case len(v.Notes) > 0:
			v.Notes = v.Notes[:len(v.Notes)-1]
		default:
			return row.Entry() // still too large; the directory refuses the entry, and says why
		}
	}
}

func clip(text string) string {
	if len(text) <= textMax {
		return text
	}
	return strings.ToValidUTF8(text[:textMax], "") + "…"
}

// volumesIn returns the job's volumes as stored in the metadata t, and the keys of the rows that t lacks.
func (o *spec) volumesIn(t *directory.Metadata) (list []volumeRow, missing []directory.Key) {
	for i := range o.Volumes {
		var v volumeRow
		row, _ := backupmeta.RestoreIn(t, o.Slot, i+1)
		if row.Run != o.Run || row.Job != o.Job || json.Unmarshal(row.Body, &v) != nil {
			missing = append(missing, backupmeta.RestoreKey(o.Slot, i+1))
		}
		list = append(list, v)
	}
	return list, missing
}

// countPending returns the number of volumes without an outcome. It decodes no row, so it is cheap.
func (o *spec) countPending(t *directory.Metadata) (n int) {
	for i := range o.Volumes {
		if row, _ := backupmeta.RestoreIn(t, o.Slot, i+1); row.Job != o.Job || row.Version != hasOutcome {
			n++
		}
	}
	return n
}

// hasRequest reports whether the job was started by the same request as q. q.At must be as the operator typed it.
func (o *spec) hasRequest(q client.RestoreJobRequest) bool {
	if q.At == o.TypedAt {
		q.At = o.Request.At
	}
	theirs, _ := json.Marshal(o.Request) // cannot fail; comparable, because Marshal sorts the keys of maps
	ours, _ := json.Marshal(q)
	return string(ours) == string(theirs)
}

// report returns the job as a client sees it.
func (o *spec) report(volumes []volumeRow) client.RestoreJob {
	job := client.RestoreJob{Archive: o.Archive, Cluster: o.Cluster, At: o.Request.At, Damaged: o.Damaged, Tampering: o.Tampering, ID: o.Job,
		State: client.RestoreJobRunning, Settings: o.Settings, Volumes: []client.RestoreJobVolume{}}
	if !o.Server.IsZero() {
		job.Server = o.Server.String()
	}
	switch {
	case o.Canceled:
		job.State = client.RestoreJobCanceled
	case !slices.ContainsFunc(volumes, func(v volumeRow) bool { return v.isPending() }) && (o.Ended || o.Job == ""):
		job.State = client.RestoreJobEnded // o.Ended alone is not enough, because the ended spec may arrive before the last volume's outcome
	}
	for _, v := range volumes {
		if o.Canceled && v.isPending() {
			v.Outcome = client.RestoreUnfinished
		}
		job.Volumes = append(job.Volumes, v.RestoreJobVolume)
	}
	for _, id := range slices.Sorted(maps.Keys(o.Blind)) {
		job.Warnings = append(job.Warnings, fmt.Sprintf("server %s cannot read the archive, so the other servers read it: %s", id, o.Blind[id]))
	}
	return job
}

// chooseSlot returns the directory slot for a new job, and false if every slot has a running job. It prefers a slot
// whose job ended long ago to an unused slot, so that the metadata stays small.
func chooseSlot(t *directory.Metadata, now time.Time) (slot int, ok bool) {
	ended := slices.DeleteFunc(specsIn(t), func(o *spec) bool { return !o.Ended })
	if i := slices.IndexFunc(ended, func(o *spec) bool { return now.Sub(o.EndedAt) > endedKept }); i >= 0 {
		return ended[i].Slot, true
	}
	for slot := range backupmeta.RestoreSlots {
		if _, used := backupmeta.RestoreIn(t, slot, 0); !used {
			return slot, true
		}
	}
	if len(ended) == 0 {
		return 0, false
	}
	return slices.MinFunc(ended, func(a, b *spec) int { return a.EndedAt.Compare(b.EndedAt) }).Slot, true
}

// nextRun returns the Run number, which orders the successive jobs of a slot, for a new job with that many volumes. The
// number is above that of every row which the job overwrites. The volumes' rows count too, because a start that failed
// halfway has left such rows without the job's first row, its spec.
func nextRun(t *directory.Metadata, slot, volumes int) (run uint64) {
	for i := range volumes + 1 {
		row, _ := backupmeta.RestoreIn(t, slot, i)
		run = max(run, row.Run)
	}
	return run + 1
}

// pendingIn calls do for each volume that a running job is still to restore.
func pendingIn(t *directory.Metadata, do func(*spec, *volumeRow)) {
	for _, o := range runningIn(t) {
		volumes, _ := o.volumesIn(t)
		for i := range volumes {
			if volumes[i].isPending() && volumes[i].Volume != "" {
				do(o, &volumes[i])
			}
		}
	}
}

// readerOf returns the id of a running job that is still to read an archived volume, or "".
func readerOf(t *directory.Metadata, uuid string) (job string) {
	pendingIn(t, func(o *spec, v *volumeRow) {
		if v.Source == uuid || v.Reads == uuid {
			job = cmp.Or(job, o.Job)
		}
	})
	return job
}
