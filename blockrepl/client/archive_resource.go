package client

import (
	"context"
	"net/http"
)

// ArchiveSpec is the body of PUT and PATCH at ArchiveSettingPath.
type ArchiveSpec struct {
	// Values holds keys of the table [archive] as text. An empty value resets a key to its default. PUT also resets the
	// keys that are absent, and needs the key url.
	Values map[string]string `json:"values,omitempty"`
	// Version, if set, has the request refused unless the setting still has that version.
	Version *uint64 `json:"version,omitempty"`

	// Servers, Notes, Incomplete and Change are ignored, so that an answer can be sent back as it was read.
	Servers    []ArchiveUse      `json:"servers,omitempty"`
	Notes      []ArchiveNote     `json:"notes,omitempty"`
	Incomplete string            `json:"incomplete,omitempty"`
	Change     *SetArchiveReport `json:"change,omitempty"`
}

// ArchiveFlags holds the query flags of a change to the archive setting.
type ArchiveFlags struct {
	// AcceptConsequences allows a change that affects existing backups. Otherwise it fails with CauseNeedsOverride.
	AcceptConsequences bool
	AcceptLoss         bool // allows a change that deletes backups sooner
	NoMajority         bool
	DryRun             bool
}

func (f ArchiveFlags) path() string {
	return ArchiveSettingPath + flags(map[string]bool{"accept_consequences": f.AcceptConsequences, "accept_loss": f.AcceptLoss, "no_majority": f.NoMajority, "dry_run": f.DryRun})
}

// GetArchive is like ArchiveSetting, but fails with CauseUnavailable if the setting may be outdated, and with
// CauseNotFound if the cluster has none.
func (c *Client) GetArchive(ctx context.Context) (ArchiveSetting, error) {
	s, err := c.ArchiveSetting(ctx)
	switch {
	case err != nil:
	case s.Incomplete != "":
		err = errOutdated("the archive setting", s.Incomplete)
	case len(s.Values) == 0:
		err = &CommandError{Code: CodeNotFound, Cause: CauseNotFound, Text: "the cluster has no archive setting"}
	}
	return s, err
}

// PutArchive creates or replaces the cluster's archive setting.
func (c *Client) PutArchive(ctx context.Context, spec ArchiveSpec, f ArchiveFlags) (ArchiveSetting, error) {
	return send[ArchiveSetting](ctx, c, http.MethodPut, f.path(), spec)
}

// PatchArchive changes the keys that spec has.
func (c *Client) PatchArchive(ctx context.Context, spec ArchiveSpec, f ArchiveFlags) (ArchiveSetting, error) {
	return send[ArchiveSetting](ctx, c, http.MethodPatch, f.path(), spec)
}

// DeleteArchive removes the setting, but no backup. It needs AcceptConsequences, because the backups stop.
func (c *Client) DeleteArchive(ctx context.Context, f ArchiveFlags) (SetArchiveReport, error) {
	return send[SetArchiveReport](ctx, c, http.MethodDelete, f.path(), nil)
}
