package client

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// CurrentBackup is the answer to GET /v1/volumes/{name}/current-backup. The master answers only after its peers have
// confirmed that it is still the master. So this answer cannot miss newer writes, as the status of an isolated server
// can.
type CurrentBackup struct {
	Server string `json:"server"` // the master
	UUID   string `json:"uuid"`   // the volume's uuid, which a rename does not change
	// Number is a sequence number at or above that of every write that was acknowledged before the request.
	Number uint64 `json:"number"`
	// Archive is nil if neither the master nor the server that was asked archives the volume.
	Archive *ArchiveStatus `json:"archive,omitempty"`
	// Audited is set if a server has checked the store, as CheckedBackup asks. Archive is then that server's view.
	Audited bool `json:"audited,omitempty"`
	// Verdict says whether a wait for the backup is over.
	Verdict *BackupVerdict `json:"verdict,omitempty"`
}

// BackupVerdict says whether a volume's backup has reached a goal. The first request of a wait sets that goal. Later
// requests repeat it, because the backup of a busy volume never has the newest write.
type BackupVerdict struct {
	// Complete is set if the backup has all up to the goal, with options and named snapshots, and is proven. Only an
	// audited answer also shows that the store has lost nothing.
	Complete bool   `json:"complete"`
	Obstacle string `json:"obstacle,omitempty"` // what holds the backup up, if that is known
	Number   uint64 `json:"number"`             // the goal: the sequence number that the archive must reach
	// UnprovenAt is the highest archived or proven number when the archive first had all up to the goal, or 0.
	UnprovenAt uint64 `json:"unproven_at"`
}

// CurrentBackup returns a volume's newest sequence number, and how much of the volume its archive has. Any server
// accepts the request. It fails if no master can confirm that number.
func (c *Client) CurrentBackup(ctx context.Context, volume string) (CurrentBackup, error) {
	return c.PollBackup(ctx, volume, nil, nil)
}

// CheckedBackup is like CurrentBackup, but also has a server audit the backup, unless such an audit has begun after
// since. It fails if the store does not answer or has lost an object, or if the volume has forgotten the archive's last
// writes. It also fails while a long audit runs; call it again with the same since.
func (c *Client) CheckedBackup(ctx context.Context, volume string, since time.Time) (CurrentBackup, error) {
	return c.PollBackup(ctx, volume, nil, &since)
}

// PollBackup is like CurrentBackup, or like CheckedBackup if since is not nil. The verdict has the same goal as earlier,
// which is nil in the first request of a wait.
func (c *Client) PollBackup(ctx context.Context, volume string, earlier *BackupVerdict, since *time.Time) (CurrentBackup, error) {
	var query []string
	if since != nil {
		query = append(query, fmt.Sprintf("check&waited_ms=%d", max(time.Since(*since).Milliseconds(), 0)))
	}
	if earlier != nil {
		query = append(query, fmt.Sprintf("number=%d&unproven_at=%d", earlier.Number, earlier.UnprovenAt))
	}
	route := strings.TrimSuffix("current-backup?"+strings.Join(query, "&"), "?")
	return get[CurrentBackup](ctx, c, volumePath(volume, route))
}

// PendingRemovals is the answer to GET /v1/archive/pending-removals.
type PendingRemovals struct {
	// Volumes names the removed volumes that the archive may still list as existing. A restore of the whole cluster
	// would bring them back.
	Volumes []string `json:"volumes,omitempty"`
	Failure string   `json:"failure,omitempty"` // why the last attempt to note the removals has failed
	// Settings says why the archive lacks the newest projects, revocations or audit entries. The server checks that only
	// if no removal is pending, and the sender is not limited to projects.
	Settings string `json:"settings,omitempty"`
	// SettingsDenied is set in place of Settings if the store does not allow the servers' keys to store the settings.
	SettingsDenied string `json:"settings_denied,omitempty"`
}

// PendingRemovals returns the removals of volumes that the server has yet to note in its archive.
func (c *Client) PendingRemovals(ctx context.Context) (PendingRemovals, error) {
	return get[PendingRemovals](ctx, c, "/v1/archive/pending-removals")
}
