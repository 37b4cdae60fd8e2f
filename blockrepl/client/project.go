package client

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
)

// Project is a set of volume names that one team uses, with its quota.
type Project struct {
	Name string `json:"name"` // the project's name
	// ID tells the project from an earlier or later one of the same name. Removed volumes and backups belong to the
	// project with the ID that they have recorded.
	ID       string       `json:"id"`
	Patterns []string     `json:"patterns"` // names of volumes, in which * stands for any characters and ? for one
	Quota    ProjectQuota `json:"quota"`    // the project's limits
	Use      ProjectUse   `json:"use"`      // what counts against those limits now
	// Retained is the disk space that the project takes beside its volumes.
	Retained ProjectRetained `json:"retained,omitzero"`
	// Archived is the space that the project's backups take.
	Archived ProjectArchived `json:"archived,omitzero"`
}

// ProjectArchived is the space that a project's backups took in the archive at the last count, beside its bound.
type ProjectArchived struct {
	BoundBytes   int64 `json:"bound_bytes,omitempty"`   // 0 means no bound
	Bytes        int64 `json:"bytes,omitempty"`         // the backups of living and removed volumes
	RemovedBytes int64 `json:"removed_bytes,omitempty"` // the part of that sum which belongs to removed volumes
}

// IsExceeded reports whether the backups exceed their bound. The servers then pause the project's uploads.
func (a ProjectArchived) IsExceeded() bool { return a.BoundBytes > 0 && a.Bytes > a.BoundBytes }

// ProjectQuota holds the limits of a project. 0 means no limit.
type ProjectQuota struct {
	SizeBytes int64 `json:"size_bytes,omitempty"` // the sum of the volumes' sizes
	Volumes   int64 `json:"volumes,omitempty"`    // the most volumes that the project may have
	Snapshots int64 `json:"snapshots,omitempty"`  // of all volumes together, without the automatic snapshots of a history
	// IOPS and BandwidthBytes are ceilings for each volume's limits, per second. A volume without a limit of its own
	// gets the ceiling.
	IOPS           int64 `json:"iops,omitempty"`
	BandwidthBytes int64 `json:"bandwidth_bytes,omitempty"`
}

// ProjectUse is what counts against a project's quota: its living volumes, and what running commands have been granted.
type ProjectUse struct {
	SizeBytes int64 `json:"size_bytes"` // the sum of the volumes' sizes
	Volumes   int64 `json:"volumes"`    // the number of volumes
	Snapshots int64 `json:"snapshots"`  // the number of snapshots, without the automatic ones of a history
}

// The quotas that a project can exceed.
const (
	QuotaSize      = "size"
	QuotaVolumes   = "volumes"
	QuotaSnapshots = "snapshots"
)

// QuotaUse is one quota of a project beside its use.
type QuotaUse struct {
	Quota string // QuotaSize, QuotaVolumes or QuotaSnapshots
	Used  int64
	Limit int64 // 0: no limit
}

// IsExceeded reports whether the use is above the limit.
func (q QuotaUse) IsExceeded() bool { return q.Limit > 0 && q.Used > q.Limit }

// Beside pairs each quota with its use.
func (q ProjectQuota) Beside(use ProjectUse) []QuotaUse {
	return []QuotaUse{{QuotaSize, use.SizeBytes, q.SizeBytes}, {QuotaVolumes, use.Volumes, q.Volumes}, {QuotaSnapshots, use.Snapshots, q.Snapshots}}
}

// Exceeded returns the quotas that the project is above, as after an admin has lowered them.
func (p *Project) Exceeded() (quotas []string) {
	for _, q := range p.Quota.Beside(p.Use) {
		if q.IsExceeded() {
			quotas = append(quotas, q.Quota)
		}
	}
	return quotas
}

// ProjectIDDigits is the length of Project.ID.
const ProjectIDDigits = 16

// ValidProjectID reports whether s has the form of a Project.ID.
func ValidProjectID(s string) bool {
	return len(s) == ProjectIDDigits && strings.Trim(s, "0123456789abcdef") == ""
}

// ProjectList is the response to GET /v1/projects.
type ProjectList struct {
	Projects []Project `json:"projects"` // sorted by name
	// Incomplete says why the server may have missed changes, and which servers to start. It is "" if the server
	// reaches half of the cluster.
	Incomplete string `json:"incomplete,omitempty"`
}

// ProjectDetail is the response to GET /v1/projects/{project}.
type ProjectDetail struct {
	Project
	Volumes    []ProjectVolume `json:"volumes"`              // sorted by name
	Incomplete string          `json:"incomplete,omitempty"` // as in ProjectList
	// JoinedIDs lists the ids that other clusters have for this project.
	JoinedIDs []string `json:"joined_ids,omitempty"`
}

// ProjectVolume is what one volume adds to the use of its project.
type ProjectVolume struct {
	Name      string `json:"name"`       // the volume's name
	UUID      string `json:"uuid"`       // the volume's uuid, which a rename does not change
	SizeBytes int64  `json:"size_bytes"` // the volume's size
	Snapshots int64  `json:"snapshots"`  // how many of its snapshots count against the quota
}

// ProjectRequest creates or changes a project. A field that is left out stays as it is,
// and a limit of 0 means no limit.
type ProjectRequest struct {
	Patterns       []string `json:"patterns,omitempty"`        // replaces all patterns
	SizeBytes      *int64   `json:"size_bytes,omitempty"`      // the limit on the sum of the volumes' sizes; 0 removes it
	Volumes        *int64   `json:"volumes,omitempty"`         // the limit on the number of volumes; 0 removes it
	Snapshots      *int64   `json:"snapshots,omitempty"`       // the limit on the snapshots of all volumes together; 0 removes it
	IOPS           *int64   `json:"iops,omitempty"`            // the ceiling for a volume's requests per second; 0 removes it
	BandwidthBytes *int64   `json:"bandwidth_bytes,omitempty"` // the ceiling for a volume's bytes per second; 0 removes it
	// ID gives a new project the id of an earlier one, and so that project's removed volumes and backups.
	ID         string `json:"id,omitempty"`
	NoMajority bool   `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool   `json:"dry_run,omitempty"`     // run the checks, and change nothing
	// KeepShares lets a volume leave its project although it has a share, whose clients keep their access.
	KeepShares bool `json:"keep_shares,omitempty"`
	// RetainedBytes bounds the project's snapshots, history and removed volumes on each server. 0 lifts the bound, and
	// -1 sets the default.
	RetainedBytes *int64 `json:"retained_bytes,omitempty"`
	// ArchivedBytes bounds the project's backups in the archive. 0 lifts the bound.
	ArchivedBytes *int64 `json:"archived_bytes,omitempty"`
	// AcceptLoss allows a lower bound that the project's history or removed volumes no longer fit into.
	AcceptLoss bool `json:"accept_loss,omitempty"`
}

// AppliedTo returns quota with the limits that the request sets.
func (q *ProjectRequest) AppliedTo(quota ProjectQuota) ProjectQuota {
	return ProjectQuota{SizeBytes: *cmp.Or(q.SizeBytes, &quota.SizeBytes), Volumes: *cmp.Or(q.Volumes, &quota.Volumes),
		Snapshots: *cmp.Or(q.Snapshots, &quota.Snapshots), IOPS: *cmp.Or(q.IOPS, &quota.IOPS), BandwidthBytes: *cmp.Or(q.BandwidthBytes, &quota.BandwidthBytes)}
}

// RemoveProjectRequest has the flags of DeleteProject.
type RemoveProjectRequest struct {
	// KeepVolumes removes a project that has volumes. They stay, and belong to no project.
	KeepVolumes bool `json:"keep_volumes,omitempty"`
	NoMajority  bool `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun      bool `json:"dry_run,omitempty"`     // run the checks, and change nothing
	// KeepShares lets a volume leave its project although it has a share, whose clients keep their access.
	KeepShares bool `json:"keep_shares,omitempty"`
}

// ProjectReport is the response to a command that creates, changes or removes a project.
type ProjectReport struct {
	Project
	// Entered and Left name the living volumes that the command has brought into the project, and taken out of it.
	Entered []string `json:"entered,omitempty"`
	Left    []string `json:"left,omitempty"`
}

// Projects lists the projects that the caller may see.
func (c *Client) Projects(ctx context.Context) (ProjectList, error) {
	return get[ProjectList](ctx, c, "/v1/projects")
}

// Project returns one project with its volumes.
func (c *Client) Project(ctx context.Context, name string) (ProjectDetail, error) {
	return get[ProjectDetail](ctx, c, projectPath(name))
}

// CreateProject creates a project. The volumes whose names match its patterns belong to it at once.
func (c *Client) CreateProject(ctx context.Context, name string, q ProjectRequest) (ProjectReport, error) {
	return c.writeProject(ctx, http.MethodPut, name, &q)
}

// SetProject changes a project's patterns or quota. A quota may be set below the project's use.
func (c *Client) SetProject(ctx context.Context, name string, q ProjectRequest) (ProjectReport, error) {
	return c.writeProject(ctx, http.MethodPatch, name, &q)
}

func (c *Client) writeProject(ctx context.Context, method, name string, q *ProjectRequest) (ProjectReport, error) {
	quota := ProjectQuotaSpec{q.SizeBytes, q.Volumes, q.Snapshots, q.IOPS, q.BandwidthBytes, q.RetainedBytes, q.ArchivedBytes}
	f := ProjectFlags{NoMajority: q.NoMajority, DryRun: q.DryRun, KeepShares: q.KeepShares, AcceptLoss: q.AcceptLoss}
	return send[ProjectReport](ctx, c, method, f.path(name), ProjectSpec{ID: q.ID, Patterns: q.Patterns, Quota: quota})
}

func projectPath(name string) string { return "/v1/projects/" + url.PathEscape(name) }
