package wire

import "github.com/blockrepl/blockrepl/journal/record"

// prefilledSuffix ends the uuid of a prefilled volume. Such a volume has content before its first record, because its
// initial members have cloned or restored it. A server without that content cannot catch up from record 1. The suffix
// is in the uuid, because that is the only field which every version stores and passes on, and which no command
// changes. An older uuid that has the suffix by chance costs at most a needless resync.

var prefilledSuffix = [4]byte{0xc1, 0x04, 0xed, 0x01}

// Prefilled reports whether a volume has content before its first record.
func Prefilled(id record.VolumeID) bool { return [4]byte(id[12:]) == prefilledSuffix }

// AsPrefilled returns id with the suffix of a prefilled volume.
func AsPrefilled(id record.VolumeID) record.VolumeID {
	copy(id[12:], prefilledSuffix[:])
	return id
}
