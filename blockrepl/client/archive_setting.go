package client

import (
	"context"
	"net/http"
	"strconv"
)

// ArchiveSettingPath is the URL path at which any server shows and changes the cluster's archive setting, for admins
// only.
const ArchiveSettingPath = "/v1/archive/setting"

// ArchiveSetting is the cluster's archive setting, and what each server makes of it. It holds no secrets, only the
// paths of their files.
type ArchiveSetting struct {
	// Version grows with each command that stores the setting. It is 0 if the cluster never had one.
	Version uint64 `json:"version"`
	// Values holds the keys of the table [archive] as text, defaults included. It is empty if there is no setting.
	Values  map[string]string `json:"values"`
	Servers []ArchiveUse      `json:"servers"`         // which archive each server uses
	Notes   []ArchiveNote     `json:"notes,omitempty"` // the servers that do not back up as the others do
	// Incomplete says why the setting may be outdated. It is "" if the queried server reaches half of the cluster.
	Incomplete string `json:"incomplete,omitempty"`
}

// ArchiveSource says where a server takes its archive from.
type ArchiveSource string

// The sources of a server's archive.
const (
	ArchiveFromCluster ArchiveSource = "cluster" // the cluster's setting
	ArchiveFromFile    ArchiveSource = "file"    // the table [archive] in the server's configuration, which wins
	ArchiveFromNowhere ArchiveSource = "none"    // the server knows of neither
	ArchiveUnknown     ArchiveSource = "unknown" // the server does not answer
)

// ArchiveUse says which archive one server uses.
type ArchiveUse struct {
	Server string        `json:"server"`         // the server's id
	Door   bool          `json:"door,omitempty"` // a door (proxy) makes no backups, so it needs no archive
	Source ArchiveSource `json:"source"`         // where the server's setting comes from
	// Version is that of the cluster's setting as this server has applied it.
	Version uint64 `json:"version,omitempty"`
	// Archive is the address of the archive in use, or "". Fingerprint identifies its key without revealing it, and is
	// "" if the backups are not encrypted.
	Archive     string `json:"archive,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"`
	// Values holds the keys of the server's own table, if Source is ArchiveFromFile.
	Values map[string]string `json:"values,omitempty"`
	// Problem says why the server cannot use the cluster's setting, or why it does not answer.
	Problem string `json:"problem,omitempty"`
}

// ArchiveNote describes servers that do not back up as the others do.
type ArchiveNote struct {
	Servers []string `json:"servers"` // the ids of the servers
	Reason  string   `json:"reason"`  // how they differ, for people
	Next    string   `json:"next"`    // advice for the operator, or ""
	// Serious is set if the cluster has an archive setting, and backups by these servers may not reach that archive.
	Serious bool `json:"serious,omitempty"`
	// Advice is Next with its operations.
	Advice Advice `json:"advice,omitzero"`
}

// SetArchiveRequest changes or clears the cluster's archive setting.
type SetArchiveRequest struct {
	// Values holds the keys of the table [archive] that change, as text. An empty value resets a key to its default.
	Values map[string]string `json:"values,omitempty"`
	// Clear removes the setting, so that only servers with a table of their own make backups.
	Clear bool `json:"clear,omitempty"`
	// IfVersion, if set, has the request refused unless the setting still has that version.
	IfVersion  *uint64 `json:"if_version,omitempty"`
	NoMajority bool    `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool    `json:"dry_run,omitempty"`     // the servers try the setting, and nothing changes
	// AcceptConsequences and AcceptLoss are as in ArchiveFlags.
	AcceptConsequences bool `json:"accept_consequences,omitempty"`
	AcceptLoss         bool `json:"accept_loss,omitempty"`
}

// SetArchiveReport describes a change of the cluster's archive setting that was made, or would be.
type SetArchiveReport struct {
	// PreviousVersion is the version of the setting before the change.
	PreviousVersion uint64 `json:"previous_version"`
	Changed         bool   `json:"changed"` // false if the setting was as requested already
	// Archive is the address of the archive, and Values is like ArchiveSetting.Values. Both are empty after Clear.
	Archive string            `json:"archive,omitempty"`
	Values  map[string]string `json:"values"`
	Tried   []string          `json:"tried,omitempty"` // the servers that have tried the setting
	// Consequences says what the change does to existing backups. Ask the operator before a change that has any.
	Consequences []string `json:"consequences,omitempty"`
	Warnings     []string `json:"warnings,omitempty"` // what the operator should know, as texts for people
	Done         bool     `json:"done"`               // false in a dry run
}

// ArchiveSettingReport is the answer to a PUT or a PATCH of the archive setting.
type ArchiveSettingReport struct {
	ArchiveSetting
	Change SetArchiveReport `json:"change"` // what the request has changed, or would
}

// ArchiveSetting returns the cluster's archive setting, and which archive each server uses.
func (c *Client) ArchiveSetting(ctx context.Context) (ArchiveSetting, error) {
	return get[ArchiveSetting](ctx, c, ArchiveSettingPath)
}

// SetArchive changes the cluster's archive setting. Every server that answers tries the new setting first, and a
// failure changes nothing.
func (c *Client) SetArchive(ctx context.Context, q SetArchiveRequest) (SetArchiveReport, error) {
	path := ArchiveFlags{AcceptConsequences: q.AcceptConsequences, AcceptLoss: q.AcceptLoss, NoMajority: q.NoMajority, DryRun: q.DryRun}.path() + "&missing_ok"
	if !q.Clear {
		r, err := send[ArchiveSettingReport](ctx, c, http.MethodPatch, path, ArchiveSpec{Values: q.Values, Version: q.IfVersion})
		return r.Change, err
	}
	if q.IfVersion != nil {
		path += "&version=" + strconv.FormatUint(*q.IfVersion, 10)
	}
	return send[SetArchiveReport](ctx, c, http.MethodDelete, path, nil)
}
