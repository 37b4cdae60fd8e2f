package client

import (
	"context"
	"net/url"
	"time"
)

// An archive is the store of backups outside the cluster. It holds bases (full backups) and the records (writes) after
// them, so a volume can be restored to any record's sequence number.

// ArchiveStatus is one server's view of a volume's archive.
type ArchiveStatus struct {
	Archive string `json:"archive"` // the archive's location
	Sends   bool   `json:"sends"`   // this server is the one that uploads; the others stand by
	// Number is the sequence number of the last record in the archive, and Newest is that record's time.
	Number     uint64    `json:"number"`
	Newest     time.Time `json:"newest"`
	LagRecords uint64    `json:"lag_records"` // how many records wait for their upload
	LagSeconds float64   `json:"lag_seconds"` // how long records have been waiting for their upload
	// Late is set if the backup lags or fails badly enough that this server mentions it in the volume's Reason.
	Late bool `json:"late,omitempty"`
	// Unused is set if the volume has never been written to, and so needs no archive.
	Unused bool `json:"unused,omitempty"`
	// SharesOrigin is set if the volume is an unwritten clone that is restored from its origin's backups. Bases is then 0.
	SharesOrigin bool `json:"shares_origin,omitempty"`
	// Unseen is set if this server has not read the archive since it started. Number, Oldest and Bases are
	// then meaningless.
	Unseen bool `json:"unseen,omitempty"`
	// Oldest is the earliest restorable moment, or zero if there is none.
	Oldest time.Time `json:"oldest"`
	Bases  int       `json:"bases"` // how many full backups the archive has
	// BehindGap is set if the newest archived records follow a gap or depend on lost objects. They cannot be restored
	// until the next base (full backup) is complete.
	BehindGap bool `json:"behind_gap,omitempty"`
	// BaseElsewhere is set if a full backup is needed and another server was found to be making it.
	BaseElsewhere bool `json:"base_elsewhere,omitempty"`
	// BaselessSeconds is how long the newest records have lacked a full backup from which to restore them. It is 0
	// while a full backup is making progress.
	BaselessSeconds float64 `json:"baseless_seconds"`
	Failure         string  `json:"failure"`  // why the last attempt to archive failed; "" if it succeeded
	Failures        uint64  `json:"failures"` // counts this server's failed attempts to archive
	// Gaps counts the gaps in the archived records since this server started, and Gap is the reason for the last one.
	Gaps uint64 `json:"gaps"`
	Gap  string `json:"gap"`
	// LeftOut says why the volume is not backed up, or is "". If it is set, the only other meaningful field is Archive.
	LeftOut string `json:"left_out,omitempty"`
	// Description says whether the volume's metadata in the archive is current. It may be nil.
	Description *DescriptionStatus `json:"description,omitempty"`
	// ExpiredBases counts the full backups that are older than the setting keep requires, and are still in the archive.
	ExpiredBases int `json:"expired_bases,omitempty"`
	// PrunedElsewhere is set if the servers delete no backups, because the command backup prune does.
	PrunedElsewhere bool `json:"pruned_elsewhere,omitempty"`
	// Unpruned is set if the servers are to delete expired backups, and the store refuses that. It says what to do.
	Unpruned string `json:"unpruned,omitempty"`
	// Held is set by the sender while a reader, a snapshot or another volume keeps expired backups in the archive.
	Held *HeldBackups `json:"held,omitempty"`
	// Tampering says what this server has found replaced or forged in the volume's backups, or is "". It stays for a week,
	// or until the server restarts or the archive's setting changes.
	Tampering string `json:"tampering,omitempty"`
	// Forked is set while the archive has several branches of the volume, and Failure lists them.
	Forked bool `json:"forked,omitempty"`
	// Lock is nil unless the archive has the setting lock, and this server extends the lock of the volume's backups.
	Lock *ArchiveLock `json:"lock,omitempty"`
	// Proof says when the backup was last proven equal to the volume. It is nil before the first base (full backup).
	Proof *Proof `json:"proof,omitempty"`
	// Unproven is set until a comparison has found the newest base equal to the volume. It is not set while a server or a
	// standby of an earlier release delays or prevents that comparison.
	Unproven bool `json:"unproven,omitempty"`
	// UnprovenSnapshot names a snapshot whose own base is unproven in the same sense, or is "". Lost snapshots do not count.
	UnprovenSnapshot string `json:"unproven_snapshot,omitempty"`
}

// DescriptionStatus says whether the archive has a volume's name, size, options and named snapshots.
type DescriptionStatus struct {
	// Number is the sequence number up to which the archived description is known to be correct. It is 0 while the
	// description is outdated.
	Number uint64 `json:"number"`
	// Snapshots lists the named snapshots that cannot be restored from the archive yet. It omits snapshots whose
	// content no server has.
	Snapshots []string `json:"snapshots,omitempty"`
	// LagSeconds is how long the description has been outdated, or a snapshot has been missing from the archive. A
	// missing snapshot does not count while a full backup is making progress.
	LagSeconds float64 `json:"lag_seconds"`
}

// Has reports whether a restore would include all records up to and including number.
func (a *ArchiveStatus) Has(number uint64) bool {
	return a.Unused || !a.Unseen && a.Number >= number && !a.Oldest.IsZero() && !a.BehindGap && !a.Proof.Differs()
}

// HasAll is like Has, but also requires the volume's description and named snapshots as of number.
func (a *ArchiveStatus) HasAll(number uint64) bool {
	d := a.Description
	return a.Has(number) && !a.Proof.isBeingMended() && (d == nil || d.Number >= number && d.Number > 0 && len(d.Snapshots) == 0)
}

// ArchiveVolume describes an archived volume.
type ArchiveVolume struct {
	Volume    string    `json:"volume"`     // the volume's name
	UUID      string    `json:"uuid"`       // the volume's uuid, which a rename does not change
	Cluster   string    `json:"cluster"`    // the cluster that has made the backups
	SizeBytes int64     `json:"size_bytes"` // the volume's size
	Written   time.Time `json:"written"`    // when the volume's manifest or description was last written
	// Described is false if the archive has no description of the volume, because only servers of release 0.3.0 have
	// archived it. The fields between here and Spans are then unknown.
	Described bool `json:"described,omitempty"`
	// Options holds the volume's options, named and spelled as in docs/volumes/options.md. Label repeats the option "label".
	Options   map[string]string `json:"options,omitempty"`
	Label     string            `json:"label,omitempty"`
	Claim     string            `json:"claim,omitempty"`     // a note from which a driver, such as the CSI driver, rebuilds its objects for the volume
	Snapshots []ArchiveSnapshot `json:"snapshots,omitempty"` // the named snapshots, oldest first
	// Unwritten is set if the volume holds only zeroes. It can then be restored although Spans is empty.
	Unwritten bool      `json:"unwritten,omitempty"`
	Created   time.Time `json:"created,omitzero"` // zero if unknown
	Removed   time.Time `json:"removed,omitzero"` // zero unless the volume was removed
	Seen      time.Time `json:"seen,omitzero"`    // when its servers last reached the archive
	// Continues is the archived state from which this volume began, if it was restored or is an activated standby.
	// ReplacedBy is the UUID of a restored volume or activated standby that has replaced this one.
	Continues  *ArchiveOrigin `json:"continues,omitempty"`
	ReplacedBy string         `json:"replaced_by,omitempty"`
	// Terms lists the periods in which the volume had one name and no other volume had replaced it, oldest first.
	Terms []ArchiveTerm `json:"terms,omitempty"`
	// Began is the start of the oldest run of records that the archive remembers. The volume may be older.
	Began time.Time `json:"began,omitzero"`
	// Spans are the restorable ranges, oldest first.
	Spans []ArchiveSpan `json:"spans"`
	// Unlisted is set if the object store's listings lag behind, and do not show the volume's objects yet.
	Unlisted bool `json:"unlisted,omitempty"`
	// Missing describes archived records that the object store has lost.
	Missing []string `json:"missing,omitempty"`
	// ProjectID and Project are the id and the name of the project that had the volume last, or "".
	ProjectID string `json:"project_id,omitempty"`
	Project   string `json:"project,omitempty"`
	// Share is the share that the volume had last, without its secret, or nil.
	Share *Share `json:"share,omitempty"`
}

// ArchiveSnapshot is a named snapshot of an archived volume.
type ArchiveSnapshot struct {
	Name      string    `json:"name"`             // the snapshot's name
	Number    uint64    `json:"number"`           // the sequence number of its last record
	Time      time.Time `json:"time"`             // when it was taken
	SizeBytes int64     `json:"size_bytes"`       // the volume's size at that time
	Held      bool      `json:"held,omitempty"`   // the snapshot is protected from expiring
	Expires   time.Time `json:"expires,omitzero"` // an estimate
	// Lacking is set if the snapshot cannot be restored, because the archive has neither a full backup of it nor the
	// records that lead to it.
	Lacking bool `json:"lacking,omitempty"`
}

// ArchiveOrigin names the archived state from which a volume began.
type ArchiveOrigin struct {
	UUID      string    `json:"uuid"`                // the uuid of the earlier volume
	Number    uint64    `json:"number"`              // the sequence number of the state in that volume
	Time      time.Time `json:"time,omitzero"`       // of the restore or the activation
	Successor bool      `json:"successor,omitempty"` // the volume began as an activated standby, not as a plain restore
}

// ArchiveTerm is a period in which an archived volume had one name, and no other volume had taken its place.
type ArchiveTerm struct {
	Name string `json:"name"` // the volume's name in this period
	// How says how the period began: the volume was created, imported, cloned, renamed, undeleted, restored, activated
	// or recovered.
	How   string    `json:"how"`
	From  time.Time `json:"from,omitzero"`  // zero if unknown
	Until time.Time `json:"until,omitzero"` // zero if the period has not ended
	// OriginUUID identifies the volume from which this volume was cloned, restored, activated or recovered.
	OriginUUID string `json:"origin_uuid,omitempty"`
}

// ArchiveSpan is a range in which the volume can be restored to any record.
type ArchiveSpan struct {
	FirstNumber uint64    `json:"first_number"` // the sequence number of the earliest state
	LastNumber  uint64    `json:"last_number"`  // the sequence number of the latest state
	First       time.Time `json:"first"`        // the time of the earliest state
	Last        time.Time `json:"last"`         // the time of the latest state
	Bases       int       `json:"bases"`        // 0 for the moments of a clone that are restored from its origin's backups
}

// ArchiveList is the answer to GET /v1/archive.
type ArchiveList struct {
	Archive string          `json:"archive"`           // the archive's location
	Volumes []ArchiveVolume `json:"volumes"`           // the archived volumes that the sender may see
	Damaged string          `json:"damaged,omitempty"` // errors of unreadable volumes
	// Tampering is set if objects were deleted or overwritten, and says how to read their earlier versions.
	Tampering string    `json:"tampering,omitempty"`
	AsOf      time.Time `json:"as_of,omitzero"` // repeats ArchivePlace.AsOf
}

// ArchivePlace identifies an archive. The zero value selects the one in the server's configuration.
type ArchivePlace struct {
	URL string `json:"url,omitempty"` // the archive's location; "" means the server's own archive
	Key string `json:"key,omitempty"` // the path of the archive's key file, on the server's host
	// AsOf, if set, reads a bucket with versioning as it was at that time, before objects were deleted or overwritten.
	AsOf time.Time `json:"as_of,omitzero"`
}

func (p ArchivePlace) query() url.Values {
	q := url.Values{}
	if p.URL != "" {
		q.Set("url", p.URL)
	}
	if p.Key != "" {
		q.Set("key", p.Key)
	}
	if !p.AsOf.IsZero() {
		q.Set("as_of", p.AsOf.UTC().Format(time.RFC3339Nano))
	}
	return q
}

// Archives lists an archive's volumes, or only those that match the given name or UUID.
func (c *Client) Archives(ctx context.Context, at ArchivePlace, volume string) (ArchiveList, error) {
	q := at.query()
	if volume != "" {
		q.Set("volume", volume)
	}
	return get[ArchiveList](ctx, c, "/v1/archive?"+q.Encode())
}

// ArchiveCheck is the answer to GET /v1/archive/verify.
type ArchiveCheck struct {
	Volume    string   `json:"volume"`              // the volume's name
	Records   int      `json:"record_objects"`      // how many objects with records were checked
	Bases     int      `json:"bases"`               // how many full backups were checked
	Chunks    int      `json:"chunks"`              // how many chunks of full backups were checked
	Snapshots int      `json:"snapshots,omitempty"` // how many named snapshots can be restored
	ReadBytes int64    `json:"read_bytes"`          // how much was read from the archive
	Damage    []string `json:"damage"`              // the first 100 findings
	// Tampering and AsOf are as in ArchiveList.
	Tampering string    `json:"tampering,omitempty"`
	AsOf      time.Time `json:"as_of,omitzero"`
}

// VerifyArchive checks that all objects needed to restore a volume exist. If data is set, it also reads them.
func (c *Client) VerifyArchive(ctx context.Context, at ArchivePlace, volume string, data bool) (ArchiveCheck, error) {
	q := at.query()
	q.Set("volume", volume)
	if data {
		q.Set("data", "")
	}
	return get[ArchiveCheck](ctx, c, "/v1/archive/verify?"+q.Encode())
}

// FromArchiveRequest is the body of POST /v1/volumes/{name}/from-archive, which restores into an unused
// volume.
type FromArchiveRequest struct {
	ArchivePlace
	Volume string `json:"volume,omitempty"` // the source's name or UUID in the archive; "" means the target's name
	// To is the state to restore: a snapshot's name, a sequence number, a time such as 2026-01-31T15:04, or an age such
	// as -15m. Empty selects the newest state.
	To     string `json:"to,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
	// AcceptLoss restores a volume even if its archived description is damaged; the volume's options are then lost. It
	// also allows a backup that may be wrong, or that is older than the requested state.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// IgnoreSpace restores the volume even if a server lacks the space for its estimated data.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	// CheckSpace is ignored. Programs of 0.7.0 send it.
	CheckSpace bool `json:"check_space,omitempty"`
	// WithSnapshots also restores the named snapshots up to the requested state, with their times and holds. The
	// target's name must end in PartialSuffix, and the target grows as necessary. AcceptLoss then leaves out the
	// snapshots that the archive cannot supply.
	WithSnapshots bool `json:"with_snapshots,omitempty"`
	// As describes the final volume when the restore goes into a temporary volume, whose name ends in PartialSuffix. It
	// may be set only if the plan has FromArchiveReport.Direct. If they can, the servers then write their images
	// directly, and a new volume with another UUID replaces the temporary one. The report then names that new volume.
	As *FinalVolume `json:"as,omitempty"`
}

// FinalVolume describes the volume that replaces the temporary volume NAME.partial at the end of a restore.
type FinalVolume struct {
	Name string `json:"name"` // the name of the restored volume
	// Options are added to those of the partial volume: history, snapshots, scrubs, limits and label.
	Options map[string]string `json:"options,omitempty"`
}

// FromArchiveReport is the answer to a FromArchiveRequest.
type FromArchiveReport struct {
	Volume    string    `json:"volume"`     // the name of the target volume
	From      string    `json:"from"`       // the archive
	Number    uint64    `json:"number"`     // the sequence number of the last record restored; the real restore may get further than a dry run
	Time      time.Time `json:"time"`       // of record Number
	SizeBytes int64     `json:"size_bytes"` // a lower bound of the volume's size at that time
	ReadBytes int64     `json:"read_bytes"` // upper bound of the download
	// Source is the name of the archived volume, and Snapshots are its named snapshots. SourceUUID identifies that
	// volume. If the requested moment exists only in an earlier volume that the source continues, SourceUUID identifies
	// the earlier volume.
	Source     string   `json:"source,omitempty"`
	SourceUUID string   `json:"source_uuid,omitempty"`
	Snapshots  []string `json:"snapshots,omitempty"`
	// Options holds the archived volume's options, as in ArchiveVolume. The caller sets them on the volume that it
	// creates.
	Options map[string]string `json:"options,omitempty"`
	Claim   string            `json:"claim,omitempty"` // the CSI or other driver's note on the archived volume; the new volume gets it too
	// Share is the archived volume's share, or nil. The restored volume gets it as a dormant share; see ShareList.
	Share *Share `json:"share,omitempty"`
	// Lost is set if the archive has newer records after a gap, but no full backup to restore them from.
	Lost bool `json:"lost,omitempty"`
	// Reached is set if the newest state was requested, but the volume's archived description shows that the volume got
	// further than Number. It is that higher sequence number.
	Reached uint64 `json:"reached,omitempty"`
	// Unfinished is a sentence for the user if, at the requested moment, the volume was being rolled back or populated,
	// as by a clone or a restore. The restore then yields the state before that work began.
	Unfinished string `json:"unfinished,omitempty"`
	// Baseless is the UUID of the requested volume if the archive has no full backup of it. The restore then yields the
	// state of SourceUUID from which that volume began, and lacks all of that volume's own writes.
	Baseless string `json:"baseless,omitempty"`
	// Remarks name other volumes that the request may have meant, such as the other side of an activation.
	Remarks []string `json:"remarks,omitempty"`
	// WithSnapshots is set if the request has that field. Snapshots then lists only those that stay in the archive.
	WithSnapshots *RestoredSnapshots `json:"with_snapshots,omitempty"`
	Done          bool               `json:"done"` // the volume was restored; false after a dry run
	// Direct is set in the answer to PlanRestore if all responding servers support FromArchiveRequest.As.
	Direct bool `json:"direct,omitempty"`
	// VolumeBytes is the size of the target volume, existing or planned.
	VolumeBytes int64 `json:"volume_bytes,omitempty"`
	// DataBytes is set in the answer to PlanRestore. It estimates the space that each copy takes, for
	// CreateRequest.DataBytes.
	DataBytes int64 `json:"data_bytes,omitempty"`
	// The remaining fields are set only if Done is. State is the target's state, and Servers lists its
	// copies, master first.
	UUID         string      `json:"uuid,omitempty"` // the uuid of the target volume, once the restore is done
	State        VolumeState `json:"state,omitempty"`
	Servers      []string    `json:"servers,omitempty"`
	WrittenBytes int64       `json:"written_bytes,omitempty"` // omits zeroes; a block that was written twice counts twice
	Seconds      float64     `json:"seconds,omitempty"`       // how long the restore took
	Resumed      bool        `json:"resumed,omitempty"`       // this restore continued an earlier, interrupted attempt
}

// PlanRestore is a dry run of FromArchive for a volume that does not exist yet.
func (c *Client) PlanRestore(ctx context.Context, volume string, q FromArchiveRequest) (FromArchiveReport, error) {
	return command[FromArchiveReport](ctx, c, volume, "plan-restore", q)
}

// FromArchive restores an archived volume into an existing volume that no client has written to.
func (c *Client) FromArchive(ctx context.Context, volume string, q FromArchiveRequest) (FromArchiveReport, error) {
	return command[FromArchiveReport](ctx, c, volume, "from-archive", q)
}

// DrillRequest is the body of POST /v1/volumes/{name}/drills.
type DrillRequest struct {
	// IgnoreSpace skips the check for space, and NoMajority the check for a majority of the servers.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	NoMajority  bool `json:"no_majority,omitempty"`
	// AsOf, if set, restores the newest state that the bucket had at that time. The volume has changed since, so the
	// drill checks the backup's checksums, but compares nothing.
	AsOf time.Time `json:"as_of,omitzero"`
	// DryRun checks the restore and the creation of the scratch volume, and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// DrillReport is the answer to a DrillRequest.
type DrillReport struct {
	Volume string `json:"volume"` // the volume's name
	// Passed is set if the restored volume was identical to the original. Failure says why a drill or its dry run has
	// failed. A dry run never sets Passed.
	Passed  bool   `json:"passed"`
	Failure string `json:"failure,omitempty"`
	// AsOf repeats DrillRequest.AsOf. If it is set, Passed only means that the restore succeeded.
	AsOf time.Time `json:"as_of,omitzero"`
	// Number, Time and SizeBytes describe the moment that was restored.
	Number       uint64    `json:"number"`
	Time         time.Time `json:"time"`
	SizeBytes    int64     `json:"size_bytes"`
	Servers      []string  `json:"servers,omitempty"` // the servers of the scratch volume
	WrittenBytes int64     `json:"written_bytes"`     // how much data the trial restore has written
	// RestoreSeconds is the duration of the restore alone, and Seconds that of the whole drill.
	RestoreSeconds float64 `json:"restore_seconds"`
	Seconds        float64 `json:"seconds"`
	// CleanupError is set if the drill could not remove its scratch volume or its snapshot. The next drill removes
	// them.
	CleanupError string `json:"cleanup_error,omitempty"`
}

// Drill restores a volume's current state from its archive into a scratch volume, compares the two, and deletes
// the scratch volume. The server cleans up even if ctx ends first.
func (c *Client) Drill(ctx context.Context, volume string, q DrillRequest) (DrillReport, error) {
	return Reported(command[DrillReport](ctx, c, volume, "drills", q))
}

// DrillName returns the name of the scratch volume and the snapshot for a drill of the volume with this UUID.
func DrillName(uuid string) string { return "drill-" + uuid }
