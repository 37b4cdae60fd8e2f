package client

import (
	"cmp"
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
	// Verdict says whether a wait for the backup is over. Servers before release 0.6.0 give none.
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
// writes. It also fails while a long audit runs; call it again with the same since. Servers before release 0.6.0 omit
// the check, and leave Audited false.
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
	current, err := get[CurrentBackup](ctx, c, volumePath(volume, route))
	if lacksRoute(err) {
		return c.currentBackupOfOlderServer(ctx, volume)
	}
	return current, err
}

// currentBackupOfOlderServer emulates CurrentBackup for a master of release 0.4.0, which lacks the route. It asks for a
// dry run of a snapshot, because the master then has its peers confirm that it is still the master. The status that the
// master reports afterwards is therefore current.
func (c *Client) currentBackupOfOlderServer(ctx context.Context, volume string) (CurrentBackup, error) {
	list, err := c.VolumesOf(ctx, cmp.Or(c.UUID, volume))
	if err != nil {
		return CurrentBackup{}, err
	}
	for _, line := range list.Volumes {
		if line.UUID != c.UUID && (c.UUID != "" || line.Name != volume) || line.Master == "" {
			continue
		}
		master := c.ByID(line.UUID)
		master.Server = line.Master
		_, unconfirmed := master.Bookmark(ctx, line.Name, BookmarkRequest{Name: "confirm-" + line.UUID, DryRun: true})
		status, err := master.LocalStatusOf(ctx, line.Name)
		if err != nil {
			return CurrentBackup{}, err
		}
		v := status.Volume(line.Name)
		if v == nil || v.Master != status.Server {
			continue
		}
		// Ignore the refusal if the volume has no backups, since a standby may refuse snapshots.
		if leftOut := v.Archive != nil && v.Archive.LeftOut != ""; unconfirmed != nil && !leftOut {
			return CurrentBackup{}, unconfirmed
		}
		return CurrentBackup{Server: status.Server, UUID: line.UUID, Number: v.Last, Archive: v.Archive}, nil
	}
	return CurrentBackup{}, &CommandError{Code: CodeRefused, Text: fmt.Sprintf("the server does not know the master of %s", volume)}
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

// PendingRemovals returns the removals of volumes that the server has yet to note in its archive. A server of release
// 0.5.0 reports none.
func (c *Client) PendingRemovals(ctx context.Context) (PendingRemovals, error) {
	pending, err := get[PendingRemovals](ctx, c, "/v1/archive/pending-removals")
	if lacksRoute(err) {
		return PendingRemovals{}, nil
	}
	return pending, err
}
