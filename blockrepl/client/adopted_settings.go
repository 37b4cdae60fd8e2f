package client

import "context"

// AdoptedSettings says what a command has taken over of an archive's projects, revocations and audit trail.
type AdoptedSettings struct {
	Taken    []string `json:"taken,omitempty"`    // what was new to the cluster, as texts for people
	Warnings []string `json:"warnings,omitempty"` // the settings that are left out, each with its reason
	Failure  string   `json:"failure,omitempty"`  // why the settings could not all be read or stored
}

// Troubles returns the failure, if any, and the warnings. s may be nil.
func (s *AdoptedSettings) Troubles() []string {
	switch {
	case s == nil:
		return nil
	case s.Failure == "":
		return s.Warnings
	}
	return append([]string{s.Failure}, s.Warnings...)
}

// JoinProjectRequest is the body of POST /v1/projects/{project}/join.
type JoinProjectRequest struct {
	ArchivePlace // where to look for the id; by default in the cluster's own archive, and in those that it follows
	// ID is the further id. If it is "", the server looks for another cluster's project of the same name.
	ID         string `json:"id,omitempty"`
	Undo       bool   `json:"undo,omitempty"`        // take the id away again, or all further ids if none is given
	NoMajority bool   `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool   `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// JoinProjectReport answers a JoinProjectRequest.
type JoinProjectReport struct {
	Name    string   `json:"name"`               // the project's name
	ID      string   `json:"id"`                 // the project's own id, which never changes
	IDs     []string `json:"ids,omitempty"`      // the ids that the command has added or taken away
	FoundIn string   `json:"found_in,omitempty"` // where the server has found the id, as a text for people
}

// JoinProject gives a project the id that another cluster has for the same project, and so the backups and the audit
// entries with that id.
func (c *Client) JoinProject(ctx context.Context, name string, q JoinProjectRequest) (JoinProjectReport, error) {
	return post[JoinProjectReport](ctx, c, projectPath(name)+"/join", q)
}
