package client

import (
	"context"
	"net/url"
	"time"
)

// A restore job brings volumes back from an archive. The servers run it, so it outlives the program that has started
// it. If its server restarts or is lost, the job continues.

// The URL paths for restore jobs. Any server accepts them.
const (
	RestoreJobsPath       = "/v1/archive/restores"
	CancelRestoreJobsPath = "/v1/archive/restores/cancel"
	ResolveBackupPath     = "/v1/archive/resolve"
)

// RestoreJobKind is the Job.Kind of a restore job. Its Job.Detail begins with "job " and the id.
const RestoreJobKind = "backup restore"

// RestoreJobRequest starts a restore job.
type RestoreJobRequest struct {
	ArchivePlace // every server must be able to read this archive
	// Patterns select volumes by name or label, as path.Match does, or by 8 or more digits of the id. Without any, all
	// volumes are restored.
	Patterns []string `json:"patterns,omitempty"`
	// Cluster is the cluster that made the backups. "" means this one, or the archive's only one.
	Cluster string `json:"cluster,omitempty"`
	// At is a time, an age such as -15m, or a snapshot's name. "" selects the newest state.
	At string `json:"at,omitempty"`
	// SourceUUID and Volume are an alternative to Patterns and Cluster: the job restores that one archived volume under
	// the name Volume. At may then also be a sequence number.
	SourceUUID string `json:"source_uuid,omitempty"`
	Volume     string `json:"volume,omitempty"`
	// Options replace those of the backups. They are spelled as in ArchiveVolume.
	Options map[string]string `json:"options,omitempty"`
	// AcceptLoss restores a volume whose description is damaged, without its options. It also allows a backup that
	// may be wrong, or that is older than the requested state.
	AcceptLoss  bool `json:"accept_loss,omitempty"`
	IgnoreSpace bool `json:"ignore_space,omitempty"` // restore even if a server lacks the space for the data
	// WithSnapshots is as in FromArchiveRequest.
	WithSnapshots bool `json:"with_snapshots,omitempty"`
	// Source is an alternative to SourceUUID: a name or an id in the archive, which the server looks up. The remarks of
	// that lookup are among the answer's Warnings.
	Source string `json:"source,omitempty"`
	// VolumesOnly leaves out the archive's projects, revocations and audit trail.
	VolumesOnly bool `json:"volumes_only,omitempty"`
	// NoMajority lets the job replace existing volumes of the same names that are unreachable when the job starts.
	NoMajority bool `json:"no_majority,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// RestoreJob is the state of a restore job, and the output of `blockrepl backup restore --all --json`.
type RestoreJob struct {
	Archive string             `json:"archive"`           // the archive's location
	Cluster string             `json:"cluster"`           // the cluster that wrote the backups
	At      string             `json:"at,omitempty"`      // the requested moment, in a form that does not depend on the current time
	Volumes []RestoreJobVolume `json:"volumes"`           // the selected volumes, each with its outcome
	Damaged string             `json:"damaged,omitempty"` // errors of volumes whose names cannot be read
	// Tampering is as in ArchiveList.
	Tampering string `json:"tampering,omitempty"`
	// Settings is nil unless the archive has projects, revocations or audit entries that the cluster lacked.
	Settings *AdoptedSettings `json:"settings,omitempty"`

	// ID is "" after a dry run, and if there was nothing to do.
	ID     string          `json:"job,omitempty"`
	State  RestoreJobState `json:"state"`            // whether the job still runs, or how it has ended
	Server string          `json:"server,omitempty"` // the server that runs the job, or ran it last
	// Joined is set if a job for the same request was already running. This is then that job, and no new one was
	// started.
	Joined   bool     `json:"joined,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // what the operator should know, as texts for people
	// Refusal is set in a dry run if lost servers would keep the job from starting.
	Refusal *CommandError `json:"refusal,omitempty"`
}

// RestoreJobState says whether a restore job is running.
type RestoreJobState string

// The states of a restore job.
const (
	RestoreJobRunning  RestoreJobState = "running"
	RestoreJobEnded    RestoreJobState = "ended" // every volume has an outcome, which may be a failure
	RestoreJobCanceled RestoreJobState = "canceled"
)

// RestoreOutcome says what a restore job has done with one archived volume. It is "" while the job has yet to restore
// the volume.
type RestoreOutcome string

// The outcomes of a volume.
const (
	RestoreRestored   RestoreOutcome = "restored"
	RestorePlanned    RestoreOutcome = "planned"    // dry run: the job would restore the volume
	RestorePresent    RestoreOutcome = "present"    // the cluster has the volume, or an earlier job has restored it
	RestoreLeftOut    RestoreOutcome = "left-out"   // the request does not apply to the volume
	RestoreFailed     RestoreOutcome = "failed"     // the volume was not restored, or only in part
	RestoreUnfinished RestoreOutcome = "unfinished" // the job was canceled, or the command that watched it has stopped waiting
)

// RestoreJobVolume is one archived volume in a RestoreJob.
type RestoreJobVolume struct {
	Volume     string         `json:"volume"`              // the volume's name
	SourceUUID string         `json:"source_uuid"`         // the uuid of the archived volume
	Outcome    RestoreOutcome `json:"outcome"`             // what the job has done with the volume so far
	Reason     string         `json:"reason,omitempty"`    // explains the outcome, for people
	Next       string         `json:"next,omitempty"`      // advice for the operator, or ""
	UUID       string         `json:"uuid,omitempty"`      // the uuid of the restored volume
	Number     uint64         `json:"number,omitempty"`    // the sequence number of the restored state
	Time       time.Time      `json:"time,omitzero"`       // the time of the restored state
	Servers    []string       `json:"servers,omitempty"`   // the servers with a copy of the restored volume
	Resumed    bool           `json:"resumed,omitempty"`   // the restore has continued an interrupted attempt
	Snapshots  []string       `json:"snapshots,omitempty"` // named snapshots that stay in the archive and are not restored
	Notes      []string       `json:"notes,omitempty"`     // options that this cluster cannot satisfy, and writes that are missing
	// RestoredSnapshots counts the snapshots that come back with the volume.
	RestoredSnapshots int `json:"restored_snapshots,omitempty"`
	// State is the restored volume's state at the time when the restore completed.
	State     VolumeState `json:"state,omitempty"`
	ReadBytes int64       `json:"read_bytes,omitempty"` // upper bound of the download
	// Code classifies a failure, as in CommandError. It is CodeIncomplete if the job has changed the cluster for this
	// volume, and CodeTimeout if an unanswered request may have completed the volume.
	Code string `json:"code,omitempty"`
}

// StartRestoreJob plans a restore, and returns once a majority of the servers has stored the job. If a job for the
// same request is running, it returns that one. The server continues to plan even if ctx ends first.
func (c *Client) StartRestoreJob(ctx context.Context, q RestoreJobRequest) (RestoreJob, error) {
	return post[RestoreJob](ctx, c, RestoreJobsPath, q)
}

// RestoreJob returns the state of a restore job. A finished job's state is kept until a later job replaces it.
func (c *Client) RestoreJob(ctx context.Context, id string) (RestoreJob, error) {
	return get[RestoreJob](ctx, c, RestoreJobsPath+"/"+url.PathEscape(id))
}

// CancelRestoreJobsRequest stops restore jobs. Completely restored volumes stay. Partly restored volumes stay too, and
// a later job resumes them.
type CancelRestoreJobsRequest struct {
	IDs        []string `json:"jobs,omitempty"`        // empty means every running job
	NoMajority bool     `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool     `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// CancelRestoreJobsReport answers a CancelRestoreJobsRequest.
type CancelRestoreJobsReport struct {
	Jobs []RestoreJob `json:"jobs"` // the jobs that were running
	// Planning has the ids of the jobs that were still being planned, and so had changed nothing.
	Planning []string `json:"planning,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // what the operator should know, as texts for people
}

// CancelRestoreJobs cancels restore jobs, and returns when they have stopped.
func (c *Client) CancelRestoreJobs(ctx context.Context, q CancelRestoreJobsRequest) (CancelRestoreJobsReport, error) {
	return post[CancelRestoreJobsReport](ctx, c, CancelRestoreJobsPath, q)
}

// ResolveBackupRequest asks which archived volume had a given name at a given time.
type ResolveBackupRequest struct {
	ArchivePlace
	// Name is a volume's name, or 8 or more digits of its id. Among is an alternative to Name: it lists the UUIDs of
	// volumes that have served the same purpose, such as one PersistentVolumeClaim in Kubernetes.
	Name  string   `json:"name,omitempty"`
	Among []string `json:"among,omitempty"`
	At    string   `json:"at,omitempty"` // the moment in question: a snapshot's name, a number, a time or an age such as -15m
}

// ResolvedBackup answers a ResolveBackupRequest.
type ResolvedBackup struct {
	UUID string `json:"uuid"` // the uuid of the archived volume
	// LatestUUID identifies the volume that has since replaced the volume UUID. It equals UUID if none has.
	LatestUUID string   `json:"latest_uuid"`
	Notes      []string `json:"notes,omitempty"` // for the operator
}

// ResolveBackup returns the archived volume that a restore would read. If several fit, its error lists them.
func (c *Client) ResolveBackup(ctx context.Context, q ResolveBackupRequest) (ResolvedBackup, error) {
	return post[ResolvedBackup](ctx, c, ResolveBackupPath, q)
}
