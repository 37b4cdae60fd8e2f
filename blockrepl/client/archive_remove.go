package client

import "context"

// RemoveBackupPath is the URL path at which any server accepts a RemoveBackupRequest. Servers of release 0.3.0 lack it.
const RemoveBackupPath = "/v1/archive/remove"

// RemoveBackupRequest asks to delete all backups of a removed volume from the server's own archive.
type RemoveBackupRequest struct {
	Volume string `json:"volume"` // required: its name in the archive, or its uuid
	// Cluster is the cluster that made the backups; "" means the server's own. The server cannot check whether another
	// cluster still has the volume.
	Cluster string `json:"cluster,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// RemoveBackupReport describes the backups that were deleted, or would be.
type RemoveBackupReport struct {
	Volume    string `json:"volume"`              // the volume's name
	UUID      string `json:"uuid"`                // the volume's uuid, which a rename does not change
	Archive   string `json:"archive"`             // the archive's location
	Objects   int    `json:"objects"`             // how many objects of the archive the backups consist of
	Bytes     int64  `json:"bytes"`               // the total size of those objects
	Snapshots int    `json:"snapshots,omitempty"` // how many named snapshots the backups include
	Done      bool   `json:"done"`                // false in a dry run
}

// RemoveBackup permanently deletes a volume's backups. The server refuses while the volume still exists in the cluster,
// or may exist.
func (c *Client) RemoveBackup(ctx context.Context, q RemoveBackupRequest) (RemoveBackupReport, error) {
	r, err := post[RemoveBackupReport](ctx, c, RemoveBackupPath, q)
	return r, explainNoRoute(err, "cannot remove backups")
}
