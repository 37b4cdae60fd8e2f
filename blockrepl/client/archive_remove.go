package client

import "context"

// RemoveBackupPath is the URL path at which any server accepts a RemoveBackupRequest.
const RemoveBackupPath = "/v1/archive/remove"

// RemoveBackupRequest asks to delete all backups of a removed volume from the server's own archive.
type RemoveBackupRequest struct {
	Volume string `json:"volume"` // required: its name in the archive, or its uuid
	// Cluster is the cluster that made the backups; "" means the server's own. The server cannot check whether another
	// cluster still has the volume.
	Cluster string `json:"cluster,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
	// AcceptLoss allows the deletion of backups that include named snapshots, or whose volume another cluster may still have.
	AcceptLoss bool `json:"accept_loss,omitempty"`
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
	// MayExist is set if the volume is another cluster's, and the archive does not say that it was removed.
	MayExist bool `json:"may_exist,omitempty"`
}

// RemoveBackup permanently deletes a volume's backups. The server refuses while the volume still exists in the cluster,
// or may exist.
func (c *Client) RemoveBackup(ctx context.Context, q RemoveBackupRequest) (RemoveBackupReport, error) {
	return post[RemoveBackupReport](ctx, c, RemoveBackupPath, q)
}
