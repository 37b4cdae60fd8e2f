package team

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// The operations on templates. A template is a snapshot that the operators of other projects may clone.
const (
	Publish       client.Endpoint[PublishRequest, Template]     = "POST /v1/volumes/{name}/publish"
	Unpublish     client.Endpoint[UnpublishRequest, Template]   = "POST /v1/volumes/{name}/unpublish"
	ListTemplates client.Endpoint[operation.None, TemplateList] = "GET /v1/templates"
)

// PublishRequest holds a snapshot, and makes it a template.
type PublishRequest struct {
	Snapshot string   `json:"snapshot"`           // required: the snapshot's name
	Projects []string `json:"projects,omitempty"` // the projects that may clone it, in place of the earlier ones; without any, all
	DryRun   bool     `json:"dry_run,omitempty"`  // run the checks, and change nothing
}

// UnpublishRequest withdraws a template. Its snapshot stays held.
type UnpublishRequest struct {
	Snapshot string `json:"snapshot"`          // required: the snapshot's name
	DryRun   bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// Template describes a published snapshot.
type Template struct {
	Volume      string    `json:"volume"`                 // the volume's present name
	Snapshot    string    `json:"snapshot"`               // the snapshot's name
	SizeBytes   int64     `json:"size_bytes"`             // the size of a clone
	Time        time.Time `json:"time"`                   // when the snapshot was taken
	AllProjects bool      `json:"all_projects,omitempty"` // every project may clone it
	Projects    []string  `json:"projects,omitempty"`     // otherwise the projects that may clone it, as far as the sender may see them
}

// TemplateList lists the templates that are published to the sender's projects.
type TemplateList struct {
	Templates  []Template `json:"templates"`            // sorted by volume and snapshot
	Incomplete string     `json:"incomplete,omitempty"` // why the server may have missed a change
}
