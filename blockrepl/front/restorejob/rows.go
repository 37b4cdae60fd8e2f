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

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the directory. Does: converts between a job and its rows, and chooses the slot of a new job, without I/O.
// Goes to: the directory, and the report.
//
// The bodies of the rows are the JSON of specBody and of volumeRow. Unknown fields are ignored, and a job whose order
// has another format is left alone.

const (
	rowFormat = 1
	// hasOutcome is the Version of a volume's row once that is no longer pending.
	hasOutcome = 1
	// endedKept is how long the report of an ended job is safe from the next job, if there is another slot.
	endedKept = 10 * time.Minute
	// textMax bounds a stored reason, piece of advice or note, in bytes, so that a row fits into an entry.
	textMax = 1000
)

// spec is row 0 of a job.
type spec struct {
	directory.Restore // its Body is outdated
	specBody
}

type specBody struct {
	Format int `json:"format"`
	// Request has the moment in a form that means the same later, and TypedAt is its spelling in the command.
	Request client.RestoreJobRequest `json:"request"`
	TypedAt string                   `json:"typed_at,omitempty"`
	Archive string                   `json:"archive"` // for people
	Cluster string                   `json:"cluster"`
	Damaged string                   `json:"damaged,omitempty"`
	// Blind has the reason for each server that could not read the archive at the start.
	Blind    map[string]string `json:"blind,omitempty"`
	Volumes  int               `json:"volumes"` // the number of further rows
	Server   record.ServerID   `json:"server"`  // that runs the job
	Canceled bool              `json:"canceled,omitempty"`
	EndedAt  time.Time         `json:"ended_at,omitzero"`
}

// volumeRow is one archived volume in a job.
type volumeRow struct {
	client.RestoreJobVolume
	// Source is the archived volume that is requested. It differs from SourceUUID if an earlier job has restored the
	// volume, and the archive has that new volume by now.
	Source string `json:"source,omitempty"`
	// Reads is the archived volume whose objects the plan reads: Source, or one that it continues.
	Reads string `json:"reads,omitempty"`
	// Existed is set if the job fills a volume that has its name already.
	Existed bool `json:"existed,omitempty"`
	// GivesUp has the uuids of the unreachable volumes that the job may remove (J5).
	GivesUp  []string `json:"gives_up,omitempty"`
	NoBackup bool     `json:"no_backup,omitempty"` // the archived volume has backup=no
}

func (v *volumeRow) isPending() bool { return v.Outcome == "" }

// fail gives the volume the outcome for an error.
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
		v.Code = "" // the error may be that of a query; only the attempt knows whether it has changed anything
	}
}

// specsIn returns the jobs of a table by slot, ended ones included.
func specsIn(t *directory.Metadata) (list []*spec) {
	for slot := range directory.RestoreSlots {
		if o := specAt(t, slot); o != nil {
			list = append(list, o)
		}
	}
	return list
}

// specAt returns the job in a slot, or nil if there is none that this program can read.
func specAt(t *directory.Metadata, slot int) *spec {
	row, ok := t.Restore(slot, 0)
	o := &spec{Restore: row}
	if !ok || json.Unmarshal(row.Body, &o.specBody) != nil || o.Format != rowFormat {
		return nil
	}
	return o
}

func runningIn(t *directory.Metadata) []*spec {
	return slices.DeleteFunc(specsIn(t), func(o *spec) bool { return o.Ended })
}

func specKeys() (keys []directory.Key) {
	for slot := range directory.RestoreSlots {
		keys = append(keys, directory.RestoreKey(slot, 0))
	}
	return keys
}

func (o *spec) entry() directory.Entry {
	row := o.Restore
	row.Body, _ = json.Marshal(o.specBody) // strings, numbers and a time
	return row.Entry()
}

// end returns the order of the job after its end.
func (o spec) end(canceled bool, now time.Time) *spec {
	o.Ended = true
	o.Canceled = canceled
	o.EndedAt = now.UTC()
	return &o
}

// volumeEntry returns the row of the volume with an index. It shortens what would not fit.
func (o *spec) volumeEntry(index int, v volumeRow) directory.Entry {
	row := directory.Restore{Slot: o.Slot, Row: index + 1, Run: o.Run, Job: o.Job, Takeovers: o.Takeovers}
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
		row.Body, _ = json.Marshal(v) // as above
		switch {
		case row.Entry().Check() == nil:
			return row.Entry()
		case len(v.Snapshots) > 1:
			v.Snapshots = v.Snapshots[len(v.Snapshots)/2:] // the newer half
		case len(v.Notes) > 0:
			v.Notes = v.Notes[:len(v.Notes)-1]
		default:
			return row.Entry() // the directory refuses it, and says why
		}
	}
}

func clip(text string) string {
	if len(text) <= textMax {
		return text
	}
	return strings.ToValidUTF8(text[:textMax], "") + "…"
}

// volumesIn returns the job's volumes, and the keys of the rows that the table lacks.
func (o *spec) volumesIn(t *directory.Metadata) (list []volumeRow, missing []directory.Key) {
	for i := range o.Volumes {
		var v volumeRow
		row, _ := t.Restore(o.Slot, i+1)
		if row.Run != o.Run || row.Job != o.Job || json.Unmarshal(row.Body, &v) != nil {
			missing = append(missing, directory.RestoreKey(o.Slot, i+1))
		}
		list = append(list, v)
	}
	return list, missing
}

// countPending returns the number of volumes without an outcome. It decodes no row, so it is cheap.
func (o *spec) countPending(t *directory.Metadata) (n int) {
	for i := range o.Volumes {
		if row, _ := t.Restore(o.Slot, i+1); row.Job != o.Job || row.Version != hasOutcome {
			n++
		}
	}
	return n
}

// serves reports whether the job was started by the same request as q, which has its moment as it was typed.
func (o *spec) serves(q client.RestoreJobRequest) bool {
	if q.At == o.TypedAt {
		q.At = o.Request.At
	}
	theirs, _ := json.Marshal(o.Request) // as above; the keys of a map are sorted
	ours, _ := json.Marshal(q)
	return string(ours) == string(theirs)
}

// report returns the job as a client sees it.
func (o *spec) report(volumes []volumeRow) client.RestoreJob {
	job := client.RestoreJob{Archive: o.Archive, Cluster: o.Cluster, At: o.Request.At, Damaged: o.Damaged, ID: o.Job,
		State: client.RestoreJobRunning, Volumes: []client.RestoreJobVolume{}}
	if !o.Server.IsZero() {
		job.Server = o.Server.String()
	}
	switch {
	case o.Canceled:
		job.State = client.RestoreJobCanceled
	case !slices.ContainsFunc(volumes, func(v volumeRow) bool { return v.isPending() }) && (o.Ended || o.Job == ""):
		job.State = client.RestoreJobEnded // the order may arrive before the last outcome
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

// chooseSlot returns the slot for a new job, and false if every slot has a running one. It prefers a slot whose job
// ended long ago to an unused one, so that the table stays small.
func chooseSlot(t *directory.Metadata, now time.Time) (slot int, ok bool) {
	ended := slices.DeleteFunc(specsIn(t), func(o *spec) bool { return !o.Ended })
	if i := slices.IndexFunc(ended, func(o *spec) bool { return now.Sub(o.EndedAt) > endedKept }); i >= 0 {
		return ended[i].Slot, true
	}
	for slot := range directory.RestoreSlots {
		if _, used := t.Restore(slot, 0); !used {
			return slot, true
		}
	}
	if len(ended) == 0 {
		return 0, false
	}
	return slices.MinFunc(ended, func(a, b *spec) int { return a.EndedAt.Compare(b.EndedAt) }).Slot, true
}

// nextRun returns a Run above that of every row which a new job with that many volumes overwrites. A start that failed
// halfway has left rows without an order.
func nextRun(t *directory.Metadata, slot, volumes int) (run uint64) {
	for i := range volumes + 1 {
		row, _ := t.Restore(slot, i)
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
