package client

// DiskSpace is the space of a disk, or of several together. The free bytes and the five kinds of use add up to the
// size.
type DiskSpace struct {
	SizeBytes     int64 `json:"size_bytes"`     // the whole space, used or free
	FreeBytes     int64 `json:"free_bytes"`     // the space that is not used
	ImageBytes    int64 `json:"image_bytes"`    // the space that the images of volumes take
	SnapshotBytes int64 `json:"bookmark_bytes"` // the space that snapshots take
	JournalBytes  int64 `json:"journal_bytes"`  // the space that the journal takes
	RemovedBytes  int64 `json:"removed_bytes"`  // removed volumes and former copies
	OtherBytes    int64 `json:"other_bytes"`    // other programs' files, and the file system's own
	// PromisedBytes is the sum of the full sizes of the volumes' copies on the disk, whether or not they are written
	// yet.
	PromisedBytes int64 `json:"promised_bytes"`
}

// UsedBytes returns the bytes that are not free.
func (s DiskSpace) UsedBytes() int64 { return s.SizeBytes - s.FreeBytes }

// DiskState says whether a disk accepts copies.
type DiskState string

// The states of a disk.
const (
	DiskOK       DiskState = "ok"
	DiskDraining DiskState = "draining" // the copies are being moved off the disk or its server
	DiskClosed   DiskState = "closed"   // the disk keeps its copies, and takes no new ones
	DiskFailed   DiskState = "failed"   // the disk is missing, broken or hangs, so its space is unknown
	DiskJournal  DiskState = "journal"  // the disk holds a journal, and never a volume's image
)

// DiskStatus is one disk of a server: a file system or a thin pool.
type DiskStatus struct {
	Name   string    `json:"name"`             // the disk's name on its server
	Path   string    `json:"path"`             // a directory, or lvm:GROUP/POOL
	Tags   []string  `json:"tags,omitempty"`   // in addition to those of its server
	State  DiskState `json:"state"`            // whether the disk works and takes new copies
	Reason string    `json:"reason,omitempty"` // why the disk has failed or is closed
	Next   string    `json:"next,omitempty"`   // advice for the operator
	// Store identifies the underlying file system or thin pool. It is equal for disks that share one, even across the
	// servers of one host. It is "" if unknown.
	Store string `json:"store,omitempty"`
	DiskSpace
	Copies int `json:"copies"` // how many copies of volumes lie on the disk
	// JournalPath is the directory that holds the journal of the disk's copies, and SnapshotPath the one that holds
	// their snapshots. Each is "" if it is the disk itself, or if the disk has never had a copy. JournalBytes and
	// SnapshotBytes count toward the disk on which those directories lie.
	JournalPath  string `json:"journal_path,omitempty"`
	SnapshotPath string `json:"snapshot_path,omitempty"`
	// SplitCopies counts the copies on the disk whose journal and snapshots have yet to be moved to where they belong.
	SplitCopies int `json:"split_copies,omitempty"`
	// SnapshotFreeBytes is how much more the disk can take before the server refuses new snapshots on it. It is 0
	// on a disk that cannot hold snapshots.
	SnapshotFreeBytes int64 `json:"snapshot_free_bytes,omitempty"`
	// Overcommit limits PromisedBytes, as a multiple of SizeBytes. Zero means no limit.
	Overcommit float64 `json:"overcommit,omitempty"`
	// ReserveBytes is the part of the free space that is not used for rebuilt or moved copies.
	ReserveBytes int64 `json:"reserve_bytes"`
	// LargestBytes is the size of the largest new volume of which the disk would accept a copy.
	LargestBytes int64 `json:"largest_bytes"`
	// GrowthBytes is the change in the disk's used space over the last day. It is 0 during the first hours.
	GrowthBytes int64 `json:"growth_bytes"`
	// HourGrowthBytes is the change in the disk's used space over the last hour.
	HourGrowthBytes int64 `json:"hour_growth_bytes,omitempty"`
	// Found lists the volume images on this disk that belong to another data directory.
	Found []FoundImage `json:"found,omitempty"`
}

// Capacity is the space of a cluster.
type Capacity struct {
	DiskSpace
	Offer
	Tags []TagCapacity `json:"tags,omitempty"` // the space for each tag of servers and disks
	// Uncounted lists the servers and disks that DiskSpace omits. Doors (proxies) are omitted too, but not listed.
	Uncounted []Uncounted `json:"uncounted,omitempty"`
	// Loss is nil if no server holds a copy, or the figures are incomplete.
	Loss *ServerLoss `json:"loss,omitempty"`
	// Warnings affect neither the state of a volume nor the exit status of `blockrepl status`.
	Warnings []DiskWarning `json:"warnings,omitempty"`
	// Unhealable lists the volumes that could not replace a lost copy. Like Warnings, it affects no state or exit
	// status.
	Unhealable []Unhealable `json:"unhealable,omitempty"`
}

// Unhealable lists volumes that could not replace a lost copy, because no other server satisfies their options tags and
// apart. All volumes of one entry have the same Reason.
type Unhealable struct {
	Volumes []string `json:"volumes"` // the names of the volumes
	Reason  string   `json:"reason"`  // why no other server fits, for people
	Next    string   `json:"next"`    // advice for the operator, or ""
	// Advice is Next with its operations.
	Advice Advice `json:"advice,omitzero"`
}

// Offer is the space available for new volumes that have the given number of copies. Unlike DiskSpace, it counts a
// volume once, not once for each copy.
type Offer struct {
	Copies         int   `json:"copies"`          // the number of copies that the offer assumes
	LargestBytes   int64 `json:"largest_bytes"`   // the size of the largest single volume that fits
	AvailableBytes int64 `json:"available_bytes"` // the total size of the new volumes that fit, if they are written in full
}

// TagCapacity is the space of the disks that have a tag, or whose server has it.
type TagCapacity struct {
	Tag string `json:"tag"` // the tag, as a volume's option tags names it
	DiskSpace
	Offer
}

// Uncounted is a server, or a disk as SERVER/DISK, that adds nothing to the cluster's space.
type Uncounted struct {
	Name   string `json:"name"`   // SERVER or SERVER/DISK
	Reason string `json:"reason"` // why its space does not count, for people
}

// ServerLoss says whether the cluster has room to rebuild the copies of the server that holds the most data, if that
// server were lost.
type ServerLoss struct {
	Server    string `json:"server"`     // the server that holds the most data
	Copies    int    `json:"copies"`     // how many copies would have to be rebuilt
	DataBytes int64  `json:"data_bytes"` // the data in those copies
	Fits      bool   `json:"fits"`       // the other servers have room for them
	// Unplaced counts the copies for which no other server would be found. Reason explains the first such copy.
	Unplaced int    `json:"unplaced,omitempty"`
	Reason   string `json:"reason,omitempty"`
}

// DiskWarning is a disk that needs attention soon.
type DiskWarning struct {
	Server string `json:"server"` // the server's id
	Disk   string `json:"disk"`   // the disk's name on its server
	Kind   string `json:"kind"`   // what the warning is about: one of the Warn constants
	Text   string `json:"text"`   // the warning, for people
	Next   string `json:"next"`   // advice for the operator, or ""
	// Advice is Next with its operations.
	Advice Advice `json:"advice,omitzero"`
}

// The kinds of DiskWarning.
const (
	WarnFull     = "full"     // the disk is at least 85% full
	WarnGrowth   = "growth"   // at the last day's rate of growth, the disk is full within a week
	WarnPromised = "promised" // PromisedBytes exceeds the overcommit limit, or twice the disk's size if there is no limit
)

// CopyDisk is where a server keeps its copy of a volume.
type CopyDisk struct {
	Server    string `json:"server"`     // the server's id
	Disk      string `json:"disk"`       // the disk's name on its server
	UsedBytes int64  `json:"used_bytes"` // the space that the image takes on the disk
}
