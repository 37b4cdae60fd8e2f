package client

import (
	"context"
	"time"
)

// StateChange is an event of a server or of one of its volumes.
type StateChange struct {
	Time   time.Time         `json:"time"`           // when it happened, by the server's clock
	Volume string            `json:"volume"`         // "" for an event of the server itself
	Text   string            `json:"text"`           // for people
	Warn   bool              `json:"warn,omitempty"` // the event is a warning
	Args   map[string]string `json:"args,omitempty"` // the event's details for programs; the keys depend on Kind
	// Kind classifies the event for programs. It is empty for minor events that only add detail.
	Kind EventKind `json:"kind,omitempty"`
	// Actor names the sender of the command that has caused the event. It is "" if the servers have acted by themselves.
	Actor string `json:"actor,omitempty"`

	// Volumes lists all volumes with the same event, Volume first. Only merged events have it.
	Volumes []string `json:"volumes,omitempty"`

	// The remaining fields are set only in the event log.

	// Server is the server whose log has the event.
	Server string `json:"server,omitempty"`
	// ID increases within one server's log, even across restarts.
	ID int64 `json:"id,omitempty"`
	// Heard is set if another server acted and this one only learned of it.
	Heard bool `json:"heard,omitempty"`
	// Fact is TOPIC=VALUE, and is equal when several servers report the same event. Order is a sortable id of
	// the roster change that caused it. EventReader uses both to drop duplicates.
	Fact  string `json:"fact,omitempty"`
	Order string `json:"order,omitempty"`
}

// EventKind classifies events. Kinds are added, never renamed.
type EventKind string

// The kinds, with the keys of Args in parentheses. The manual's table of events is generated from these comments.
const (
	EventStarted    EventKind = "started"     // the server started (version)
	EventStopped    EventKind = "stopped"     // the server stopped cleanly
	EventDiskFull   EventKind = "disk-full"   // a disk of the server is full; writes wait, or the others continue without it (path, free_bytes, need_bytes)
	EventDiskRoom   EventKind = "disk-room"   // the full disk has free space again (path)
	EventCreated    EventKind = "created"     // the volume was created (master)
	EventCloned     EventKind = "cloned"      // the volume was made from a snapshot or a moment of another (source, bookmark)
	EventRemoved    EventKind = "removed"     // the volume was removed
	EventRestored   EventKind = "restored"    // the volume was undeleted, recovered, or restored from a backup (image; archive, number, time)
	EventRenamed    EventKind = "renamed"     // the volume was renamed (from, to)
	EventResized    EventKind = "resized"     // the volume has grown (size_bytes)
	EventOptions    EventKind = "options"     // the volume's options changed (on_degraded, keep_bytes; history_seconds)
	EventMember     EventKind = "member"      // a member was added, or its role changed (member, role)
	EventMemberGone EventKind = "member-gone" // a member was removed (member)
	EventMaster     EventKind = "master"      // a server became the volume's master (master, reason)
	EventExcluded   EventKind = "excluded"    // a server left the in-sync set, so writes no longer wait for it (member, reason)
	EventInSync     EventKind = "in-sync"     // a server is in sync, and writes wait for it (member)
	EventWaiting    EventKind = "waiting"     // writes have waited for some seconds, and still do (reason, next)
	EventWaitOver   EventKind = "wait-over"   // blocked writes resumed
	EventSilent     EventKind = "silent"      // a server in sync does not answer, and writes wait (member)
	EventSlow       EventKind = "slow"        // a server in sync is slow, and delays writes (member)
	EventSlowOver   EventKind = "slow-over"   // no server delays writes any longer
	EventResync     EventKind = "resync"      // the server's image is being copied from the master's (master)
	EventResyncOver EventKind = "resync-over" // the resync has ended
	EventSplit      EventKind = "split-brain" // two masters accepted writes; the operator must choose a side
	EventSplitOver  EventKind = "split-over"  // the operator chose a side, which ends the split brain
	EventSetAside   EventKind = "set-aside"   // records that the master lacks went into a quarantine (first, last)
	EventDistrusted EventKind = "distrusted"  // the server lost records that it had acknowledged (reason)
	EventDiffers    EventKind = "differs"     // the image differs from another copy, and no vote could repair it (bytes, first, repaired)
	EventRepaired   EventKind = "repaired"    // damaged blocks were fetched from another copy (blocks, bytes, first)
	EventBlocksLost EventKind = "blocks-lost" // no copy in sync has some damaged blocks (blocks, bytes, first)
	EventRotting    EventKind = "rotting"     // the server's disk keeps corrupting blocks (blocks)
	EventFailed     EventKind = "failed"      // a disk failed, or cannot be opened yet, so this server stops serving its copy (what, err)
	EventRecovered  EventKind = "recovered"   // the volume's image could be opened on a retry
	EventTakeover   EventKind = "takeover"    // a client took the volume from another (client, holder, server)
	EventShutOut    EventKind = "shut-out"    // a client that may not write tries to, such as a VM that has lost its volume (client, host, reason)
	EventRolledBack EventKind = "rolled-back" // the volume went back to a snapshot (bookmark, before)
	// EventSnapshotGone: the server could not keep a snapshot, or its retention has ended (bookmark, reason).
	EventSnapshotGone EventKind = "bookmark-gone"
	// EventSnapshotRemoved: a command or the schedule removed a snapshot (bookmark, held).
	EventSnapshotRemoved EventKind = "bookmark-removed"
	// EventSnapshotLost: no copy has the content of a named snapshot (bookmark).
	EventSnapshotLost EventKind = "bookmark-lost"
	// EventArchiveGap: the archive lacks the writes of some period (reason).
	EventArchiveGap EventKind = "archive-gap"
	// EventBackupDiffers: a backup or a standby differs from its volume (reason).
	EventBackupDiffers EventKind = "backup-differs"
	// EventBackupMended: such a backup or standby equals its volume again (reason).
	EventBackupMended EventKind = "backup-mended"

	EventActivated  EventKind = "activated"  // a standby or a superseded volume was activated (source, number, time, incomplete)
	EventSuperseded EventKind = "superseded" // another cluster has activated a standby of the volume (cluster, successor)

	// EventRestoreJobOver: a restore job has ended on the server (job, restored, failed, reason).
	EventRestoreJobOver EventKind = "restore-job-over"

	// EventCameBackEmpty: the server started with a new, empty data directory, although it held volumes before (held).
	EventCameBackEmpty EventKind = "came-back-empty"

	EventClockWrong EventKind = "clock-wrong" // the server's clock is off, and it uses the time of the others (ahead_seconds)
	EventClockRight EventKind = "clock-right" // the server uses its own clock again

	EventDiskFailed EventKind = "disk-failed" // one of the server's disks is missing, wrong, failed or hung (disk, state, reason, next)
	EventDiskBack   EventKind = "disk-back"   // the failed disk works again, or was replaced (disk)
	EventRebuild    EventKind = "rebuild"     // the server rebuilds its copy on another of its disks (disk)

	EventFileMissing EventKind = "file-missing" // a file that the server has open was deleted or moved (reason, next)
	EventFileSaved   EventKind = "file-saved"   // an image is at its path again (path; aside: the new name of a file that was in the way)

	// EventSettings: the volume's settings changed (scrub_every_seconds, bookmarks, follow, iops, bandwidth_bytes).
	EventSettings EventKind = "settings"

	EventPlacement    EventKind = "placement"     // the volume's placement options changed (heal_after_seconds, tags, apart)
	EventMove         EventKind = "move"          // a server began to replace a member (from, to, cause, reason)
	EventMoveCanceled EventKind = "move-canceled" // the replacement was canceled (from, to, cause, reason)
	EventMoveBlocked  EventKind = "move-blocked"  // a member should be replaced, but cannot be yet (from, cause, reason)
	EventEvicted      EventKind = "evicted"       // the server set its copy aside, because another server has replaced it as a member, or deleted such a copy or a removed volume early to free space
	EventDraining     EventKind = "draining"      // the server's volumes begin to move away
	EventUndrained    EventKind = "undrained"     // the drain was undone, so the server accepts volumes again

	EventCordoned        EventKind = "cordoned"         // a command sent to this server cordoned a server (server)
	EventMaintenance     EventKind = "maintenance"      // a command sent to this server began or extended a server's maintenance (server, until)
	EventUncordoned      EventKind = "uncordoned"       // a command sent to this server ended a server's cordon or maintenance (server)
	EventMaintenanceOver EventKind = "maintenance-over" // the maintenance of a server has run out (server)

	EventDiskDraining  EventKind = "disk-draining"  // the copies on a disk begin to move away (disk)
	EventDiskUndrained EventKind = "disk-undrained" // the drain was undone, so the disk accepts copies again (disk)
	EventRelocated     EventKind = "relocated"      // a copy has moved to another disk of its server (from, to)
	EventNotRelocated  EventKind = "not-relocated"  // moving a copy to another disk of its server failed or was canceled (from, to, reason)

	// EventCertificateEnding: a certificate of the server expires within 30 days; repeated daily (reason, next).
	EventCertificateEnding  EventKind = "certificate-ending"
	EventCertificateEnded   EventKind = "certificate-ended"   // a certificate of the server has expired; repeated daily (reason, next)
	EventCertificateRenewed EventKind = "certificate-renewed" // the server uses a new certificate (ends)
	EventCertificateRevoked EventKind = "certificate-revoked" // a command sent to this server revoked certificates (role, name)

	EventShareCreated  EventKind = "share-created"  // a command sent to this server gave the volume a share (kind, at)
	EventShareChanged  EventKind = "share-changed"  // a command sent to this server changed who may use the share (kind, at)
	EventShareRemoved  EventKind = "share-removed"  // a command sent to this server removed the share, or its volume was superseded (kind, at)
	EventShareStopped  EventKind = "share-stopped"  // a command sent to this server stopped the share (kind, at)
	EventShareStarted  EventKind = "share-started"  // a command sent to this server started the stopped share (kind, at)
	EventShareServed   EventKind = "share-served"   // a gateway has begun to serve the share, or has resumed (gateway)
	EventShareMoved    EventKind = "share-moved"    // another gateway has taken the share over (gateway, from)
	EventShareUnserved EventKind = "share-unserved" // no gateway has served the share for some seconds (reason)

	EventShareClientExpired EventKind = "share-client-expired" // an NFS client has lost its open files and locks (client, address, gateway, reason)
)

// EventKinds are all kinds.
var EventKinds = []EventKind{
	EventStarted, EventStopped, EventDiskFull, EventDiskRoom,
	EventCreated, EventCloned, EventRemoved, EventRestored, EventRenamed, EventResized, EventOptions, EventMember, EventMemberGone,
	EventMaster, EventExcluded, EventInSync, EventWaiting, EventWaitOver, EventSilent, EventSlow, EventSlowOver, EventResync, EventResyncOver,
	EventSplit, EventSplitOver, EventSetAside, EventDistrusted, EventDiffers, EventRepaired, EventBlocksLost, EventRotting, EventFailed, EventRecovered, EventTakeover, EventShutOut, EventRolledBack, EventSnapshotGone, EventSnapshotRemoved, EventSnapshotLost, EventArchiveGap, EventBackupDiffers, EventBackupMended,
	EventActivated, EventSuperseded, EventRestoreJobOver,
	EventSettings, EventCameBackEmpty, EventClockWrong, EventClockRight,
	EventDiskFailed, EventDiskBack, EventRebuild, EventFileMissing, EventFileSaved,
	EventPlacement, EventMove, EventMoveCanceled, EventMoveBlocked, EventEvicted, EventDraining, EventUndrained,
	EventCordoned, EventMaintenance, EventUncordoned, EventMaintenanceOver,
	EventDiskDraining, EventDiskUndrained, EventRelocated, EventNotRelocated,
	EventCertificateEnding, EventCertificateEnded, EventCertificateRenewed, EventCertificateRevoked,
	EventShareCreated, EventShareChanged, EventShareRemoved, EventShareServed, EventShareMoved, EventShareUnserved, EventShareClientExpired,
	EventShareStopped, EventShareStarted,
}

// Events returns the recent events in the server's memory, oldest first. They include minor events, but do not survive
// a restart; see [Client.EventLog] for the persistent log.
func (c *Client) Events(ctx context.Context) ([]StateChange, error) {
	return get[[]StateChange](ctx, c, "/v1/events")
}
