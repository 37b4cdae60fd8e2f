package client

import (
	"context"
	"net/http"
)

// ProjectSpec is the body of PUT and PATCH /v1/projects/{project}. A field that is left out has its default in a PUT,
// and stays as it is in a PATCH. The answer of a GET is a valid ProjectSpec.
type ProjectSpec struct {
	Name string `json:"name,omitempty"` // if given, it must be the name in the path
	// ID gives a new project the id of an earlier one, and so that project's removed volumes and backups. It cannot change.
	ID       string           `json:"id,omitempty"`
	Patterns []string         `json:"patterns,omitzero"` // the names of the project's volumes; a PUT needs at least one
	Quota    ProjectQuotaSpec `json:"quota,omitzero"`    // the limits to set

	Use        *ProjectUse      `json:"use,omitempty"`        // read-only, and ignored
	Retained   *ProjectRetained `json:"retained,omitempty"`   // read-only, and ignored
	Archived   *ProjectArchived `json:"archived,omitempty"`   // read-only, and ignored
	Volumes    []ProjectVolume  `json:"volumes,omitempty"`    // read-only, and ignored
	Incomplete string           `json:"incomplete,omitempty"` // read-only, and ignored
	Entered    []string         `json:"entered,omitempty"`    // read-only, and ignored
	Left       []string         `json:"left,omitempty"`       // read-only, and ignored
}

// ProjectQuotaSpec sets some limits of a ProjectQuota. 0 lifts a limit.
type ProjectQuotaSpec struct {
	SizeBytes      *int64 `json:"size_bytes,omitempty"`      // the sum of the volumes' sizes
	Volumes        *int64 `json:"volumes,omitempty"`         // the number of volumes
	Snapshots      *int64 `json:"snapshots,omitempty"`       // the number of snapshots of all volumes together
	IOPS           *int64 `json:"iops,omitempty"`            // the ceiling for each volume's requests per second
	BandwidthBytes *int64 `json:"bandwidth_bytes,omitempty"` // the ceiling for each volume's bytes per second
	// RetainedBytes bounds the project's snapshots, history and removed volumes on each server. -1 sets the default.
	RetainedBytes *int64 `json:"retained_bytes,omitempty"`
	ArchivedBytes *int64 `json:"archived_bytes,omitempty"` // the bound for the project's backups in the archive
}

// ProjectFlags are the parameters of PutProject and PatchProject.
type ProjectFlags struct {
	NoMajority bool // proceed without a majority of the servers
	DryRun     bool // run the checks, and change nothing
	KeepShares bool // PatchProject: a volume may leave the project although it has a share
	AcceptLoss bool // PatchProject: as in ProjectRequest
}

func (f ProjectFlags) path(name string) string {
	return projectPath(name) + flags(map[string]bool{"no_majority": f.NoMajority, "dry_run": f.DryRun, "keep_shares": f.KeepShares, "accept_loss": f.AcceptLoss})
}

// GetProject returns a project. Unlike Project, it fails with CauseUnavailable if the server may have missed changes.
func (c *Client) GetProject(ctx context.Context, name string) (Project, error) {
	detail, err := c.Project(ctx, name)
	if err == nil && detail.Incomplete != "" {
		return Project{}, errOutdated("project "+name, detail.Incomplete)
	}
	return detail.Project, err
}

func errOutdated(what, why string) error {
	return &CommandError{Text: "the server may have missed changes of " + what + ": " + why, Code: CodeRefused, Cause: CauseUnavailable}
}

// PutProject creates a project. It fails with CauseExists if the name is taken.
func (c *Client) PutProject(ctx context.Context, name string, spec ProjectSpec, f ProjectFlags) (Project, error) {
	return send[Project](ctx, c, http.MethodPut, f.path(name), spec)
}

// PatchProject changes the patterns and the limits that spec has.
func (c *Client) PatchProject(ctx context.Context, name string, spec ProjectSpec, f ProjectFlags) (Project, error) {
	return send[Project](ctx, c, http.MethodPatch, f.path(name), spec)
}

// DeleteProject removes a project. Without KeepVolumes, it fails with CauseInUse while the project has volumes.
func (c *Client) DeleteProject(ctx context.Context, name string, q RemoveProjectRequest) (ProjectReport, error) {
	query := flags(map[string]bool{"keep_volumes": q.KeepVolumes, "keep_shares": q.KeepShares, "no_majority": q.NoMajority, "dry_run": q.DryRun})
	return send[ProjectReport](ctx, c, http.MethodDelete, projectPath(name)+query, nil)
}
