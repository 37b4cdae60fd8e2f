package objstore

import (
	"slices"
	"strings"
)

// The directories at the top of a store. Package archive describes their objects.
const (
	VolumesDir      = "volumes"
	ManifestsDir    = "heads"
	DescriptionsDir = "descriptions"
	NewVolumesDir   = "arrivals"
	HeartbeatsDir   = "heartbeats"
	// SuccessorsDir holds an object FAMILY.SUCCESSOR for each activated standby, so that one listing covers all volumes.
	SuccessorsDir = "successors"
	// SettingsDir holds the projects, the revocations and the audit trail of each cluster. A bucket's
	// policy may deny it, and that must fail no command.
	SettingsDir = "settings"
)

// TopDirs are the directories beside VolumesDir that the backups of volumes need.
// A bucket's policy or a directory's owner may treat each differently.
var TopDirs = []string{ManifestsDir, DescriptionsDir, NewVolumesDir, SuccessorsDir, HeartbeatsDir}

// The directories of one volume, below VolumesDir.
const (
	SegmentsDir         = "records"
	IndexDir            = "index"
	BasesDir            = "bases"
	ChunksDir           = "chunks"
	SumsDir             = "sums"
	LocksDir            = "locks"
	PinsDir             = "pins"
	RetainedDir         = "retained"
	FinishedRangesDir   = "stretches"
	VolumeHeartbeatsDir = "pulses"
	// DamagedDir holds a marker for each chunk found to be damaged, so that the next base uploads it again.
	DamagedDir = "damaged"
	// RetiredDir lists the names of chunks whose deletion may still arrive, so that no base uses them.
	RetiredDir = "retired"
)

// ManifestBytes bounds the size of a manifest.
const ManifestBytes = 4 << 20

// Join builds an object name from path elements.
func Join(parts ...string) string { return strings.Join(parts, "/") }

// IsLockable reports whether a restore may read the object with this name, so that object lock must protect it.
func IsLockable(name string) bool {
	parts := strings.Split(name, "/")
	if len(parts) == 2 {
		return slices.Contains([]string{ManifestsDir, DescriptionsDir, SuccessorsDir, SettingsDir}, parts[0])
	}
	return len(parts) == 4 && slices.Contains([]string{BasesDir, ChunksDir, SegmentsDir, IndexDir}, parts[2])
}
