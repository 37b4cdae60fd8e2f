package client

import (
	"context"
	"net/url"
	"time"
)

// A restore job brings volumes back from an archive. The servers run it, so it outlives the program that has started
// it. If its server restarts or is lost, the job continues.

// The paths of restore jobs. Any server accepts them, but one of 0.4.0.
const (
	RestoreJobsPath       = "/v1/archive/restores"
	CancelRestoreJobsPath = "/v1/archive/restores/cancel"
	ResolveBackupPath     = "/v1/archive/resolve"
)

// RestoreJobKind is the Job.Kind of a restore job. Its Job.Detail begins with "job " and the id.
const RestoreJobKind = "backup restore"

// RestoreJobRequest starts a restore job.
type RestoreJobRequest struct {
	ArchivePlace // every server must be able to read it
	// Patterns select volumes by name or label, as path.Match does, or by 8 or more digits of the id. Without any, all
	// volumes are restored.
	Patterns []string `json:"patterns,omitempty"`
	// Cluster is the cluster that made the backups. "" means this one, or the archive's only one.
	Cluster string `json:"cluster,omitempty"`
	// At is a time, an age such as -15m, or a snapshot's name. "" selects the newest state.
	At string `json:"at,omitempty"`
	// SourceUUID and Volume take the place of Patterns and Cluster: the job restores that one archived volume under the
	// name Volume. At may then be a number too.
	SourceUUID string `json:"source_uuid,omitempty"`
	Volume     string `json:"volume,omitempty"`
	// Options replace those of the backups. They are spelled as in ArchiveVolume.
	Options map[string]string `json:"options,omitempty"`
	// AcceptLoss restores a volume whose description is damaged, without its options.
	AcceptLoss  bool `json:"accept_loss,omitempty"`
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	// NoMajority replaces the volumes of the same names that are unreachable when the job starts.
	NoMajority bool `json:"no_majority,omitempty"`
	DryRun     bool `json:"dry_run,omitempty"`
}

// RestoreJob is the state of a restore job, and the output of `blockrepl backup restore --all --json`.
type RestoreJob struct {
	Archive string             `json:"archive"`
	Cluster string             `json:"cluster"`      // that wrote the backups
	At      string             `json:"at,omitempty"` // the moment, in a form that means the same later
	Volumes []RestoreJobVolume `json:"volumes"`
	Damaged string             `json:"damaged,omitempty"` // errors of volumes whose names cannot be read

	// ID is "" after a dry run, and if there was nothing to do.
	ID     string          `json:"job,omitempty"`
	State  RestoreJobState `json:"state"`
	Server string          `json:"server,omitempty"` // that runs the job, or ran it last
	// Joined is set if a job for the same request was running already, so that the request has started none.
	Joined   bool     `json:"joined,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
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

// RestoreOutcome says what has become of an archived volume. It is "" while a job is still to restore the volume.
type RestoreOutcome string

// The outcomes of a volume.
const (
	RestoreRestored   RestoreOutcome = "restored"
	RestorePlanned    RestoreOutcome = "planned"    // a dry run would restore it
	RestorePresent    RestoreOutcome = "present"    // the cluster has it, or an earlier job has restored it
	RestoreLeftOut    RestoreOutcome = "left-out"   // the request is not meant for it
	RestoreFailed     RestoreOutcome = "failed"     // it is missing, or incomplete
	RestoreUnfinished RestoreOutcome = "unfinished" // the job was canceled, or its watcher has stopped waiting
)

// RestoreJobVolume is one archived volume in a RestoreJob.
type RestoreJobVolume struct {
	Volume     string         `json:"volume"`
	SourceUUID string         `json:"source_uuid"`
	Outcome    RestoreOutcome `json:"outcome"`
	Reason     string         `json:"reason,omitempty"`
	Next       string         `json:"next,omitempty"`
	UUID       string         `json:"uuid,omitempty"`
	Number     uint64         `json:"number,omitempty"`
	Time       time.Time      `json:"time,omitzero"`
	Servers    []string       `json:"servers,omitempty"`
	Resumed    bool           `json:"resumed,omitempty"`
	Snapshots  []string       `json:"snapshots,omitempty"` // these stay in the archive
	Notes      []string       `json:"notes,omitempty"`     // options that cannot hold, and writes that are missing
	// State is that of a restored volume when it became whole.
	State     VolumeState `json:"state,omitempty"`
	ReadBytes int64       `json:"read_bytes,omitempty"` // upper bound of the download
	// Code belongs to a failure, as in CommandError. It is CodeIncomplete if the job has changed the cluster for this
	// volume, and CodeTimeout if a request without an answer may have completed the volume.
	Code string `json:"code,omitempty"`
}

const lacksRestoreJobs = "cannot run a restore as a job"

// StartRestoreJob plans a restore, and returns once a majority of the servers has stored the job. If a job for the
// same request is running, it returns that one. The server continues to plan even if ctx ends first.
func (c *Client) StartRestoreJob(ctx context.Context, q RestoreJobRequest) (RestoreJob, error) {
	job, err := post[RestoreJob](ctx, c, RestoreJobsPath, q)
	if lacksRoute(err) {
		return job, &CommandError{Code: CodeRefused, Text: "the server runs an older version, which " + lacksRestoreJobs + "; nothing was changed",
			Next: "upgrade and restart it, ask a server that is upgraded, or use the program of the server's own version"}
	}
	return job, err
}

// RestoreJob returns the state of a job. That of an ended job is kept until a later job takes its place.
func (c *Client) RestoreJob(ctx context.Context, id string) (RestoreJob, error) {
	job, err := get[RestoreJob](ctx, c, RestoreJobsPath+"/"+url.PathEscape(id))
	return job, explainNoRoute(err, lacksRestoreJobs)
}

// CancelRestoreJobsRequest stops restore jobs. Whole volumes stay, and so do partial ones, which a later job resumes.
type CancelRestoreJobsRequest struct {
	IDs        []string `json:"jobs,omitempty"` // none: every running job
	NoMajority bool     `json:"no_majority,omitempty"`
	DryRun     bool     `json:"dry_run,omitempty"`
}

// CancelRestoreJobsReport answers a CancelRestoreJobsRequest.
type CancelRestoreJobsReport struct {
	Jobs []RestoreJob `json:"jobs"` // those that were running
	// Planning has the ids of the jobs that were still being planned, and so had changed nothing.
	Planning []string `json:"planning,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// CancelRestoreJobs returns when the jobs have stopped.
func (c *Client) CancelRestoreJobs(ctx context.Context, q CancelRestoreJobsRequest) (CancelRestoreJobsReport, error) {
	r, err := post[CancelRestoreJobsReport](ctx, c, CancelRestoreJobsPath, q)
	return r, explainNoRoute(err, lacksRestoreJobs)
}

// ResolveBackupRequest asks which archived volume a name meant at a moment.
type ResolveBackupRequest struct {
	ArchivePlace
	// Name is a volume's name, or 8 or more digits of its id. Among takes its place, and has the uuids of volumes that
	// have stood for one thing, such as one claim in Kubernetes.
	Name  string   `json:"name,omitempty"`
	Among []string `json:"among,omitempty"`
	At    string   `json:"at,omitempty"` // as in FromArchiveRequest.To
}

// ResolvedBackup answers a ResolveBackupRequest.
type ResolvedBackup struct {
	UUID string `json:"uuid"`
	// LatestUUID is the volume that has taken its place by now, or UUID.
	LatestUUID string   `json:"latest_uuid"`
	Notes      []string `json:"notes,omitempty"` // for the operator
}

// ResolveBackup returns the archived volume that a restore would read. If several fit, its error lists them.
func (c *Client) ResolveBackup(ctx context.Context, q ResolveBackupRequest) (ResolvedBackup, error) {
	r, err := post[ResolvedBackup](ctx, c, ResolveBackupPath, q)
	return r, explainNoRoute(err, "cannot say which backup a name means")
}
