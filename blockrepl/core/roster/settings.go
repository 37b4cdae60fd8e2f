package roster

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Settings holds the options of a volume that the roster only carries: no rule of this package depends on
// them. It is a list of KEY=VALUE words, sorted by key and separated by spaces. A server keeps the keys that it
// does not know, so a new key needs no new version of the wire or of the saved state.
type Settings string

// SettingsMax bounds the length of Settings, in bytes. It holds the longest values of all keys but KeyClaim together.
const SettingsMax = 2048

// The keys of Settings.
const (
	KeyScrubEvery = "scrub_every"   // a time.Duration: the interval between scrubs; 0s is off
	KeySnapshots  = "bookmarks"     // a schedule.Plan for automatic snapshots; the stored key says bookmarks
	KeyGroup      = "group"         // the name of the volumes that are snapshotted together
	KeyIOPS       = "iops"          // requests per second, in decimal
	KeyBandwidth  = "bandwidth"     // bytes per second, in decimal
	KeyHistory    = "first_history" // a time.Duration: a new volume's initial history length; later values are in its log
	KeyInit       = "init"          // the id of the `volume init` that created the volume; see InitSettings
	KeyNames      = "names"         // the old names that a renamed volume has kept; see package directory
	KeyFollow     = "follow"        // a Follow other than FollowOff
	KeyPromoted   = "promoted"      // the master that the operator chose; see package follow
	KeyFetched    = "fetched"       // the servers that recently got a copy because the writer is there; see package follow
	KeyBackup     = "backup"        // "no" leaves the volume out of the archive
	KeyContinues  = "continues"     // the archive.Origin of a restored volume
	KeyRestoring  = "restoring"     // how far a restore has come; see package restorer
	KeyRestoredAt = "restored_at"   // a restore's point in time as requested, escaped; set if the volume was made from staging images

	KeyDefaultPolicy = "default_policy" // the policy, if nobody chose it; see Options.ChosenPolicy
)

// DefaultScrubEvery applies to a volume without the key scrub_every.
const DefaultScrubEvery = 30 * 24 * time.Hour

// Get returns the value of a key, or "".
func (s Settings) Get(key string) string {
	for word := range strings.FieldsSeq(string(s)) {
		if value, ok := strings.CutPrefix(word, key+"="); ok {
			return value
		}
	}
	return ""
}

// With sets a key to a value without spaces. The value "" is written too, and removes the key in Apply.
func (s Settings) With(key, value string) Settings {
	words := slices.DeleteFunc(strings.Fields(string(s)), func(word string) bool { return strings.HasPrefix(word, key+"=") })
	words = append(words, key+"="+value)
	slices.Sort(words)
	return Settings(strings.Join(words, " "))
}

// Apply returns s with the keys of changes set, and without the keys whose value is "". It drops KeyClaim if the result
// would exceed SettingsMax, because a longer roster could not be sent.
func (s Settings) Apply(changes Settings) Settings {
	for word := range strings.FieldsSeq(string(changes)) {
		key, value, _ := strings.Cut(word, "=")
		s = s.With(key, value)
	}
	words := slices.DeleteFunc(strings.Fields(string(s)), func(word string) bool { return strings.HasSuffix(word, "=") })
	if len(strings.Join(words, " ")) > SettingsMax {
		words = slices.DeleteFunc(words, func(word string) bool { return strings.HasPrefix(word, KeyClaim+"=") })
	}
	return Settings(strings.Join(words, " "))
}

// Chosen returns only the options that the operator chooses. It omits the keys that the servers maintain, and those
// that only describe the volume.
func (s Settings) Chosen() Settings {
	return s.Apply(KeyInit + "= " + KeyNames + "= " + KeyHistory + "= " + KeyStandby + "= " + KeyPromoted + "= " + KeyFetched + "= " + KeyLabel + "= " + KeyOrigin + "= " + KeyClaim + "= " + KeyContinues + "= " + KeyRestoring + "= " + KeyRestoredAt + "= " + KeyDefaultPolicy + "=")
}

// Limits returns the requests and the bytes per second that all clients may use together. 0 is no limit.
func (s Settings) Limits() (iops, bandwidthBytes int64) {
	iops, _ = strconv.ParseInt(s.Get(KeyIOPS), 10, 64) // a missing key parses as 0
	bandwidthBytes, _ = strconv.ParseInt(s.Get(KeyBandwidth), 10, 64)
	return max(0, iops), max(0, bandwidthBytes)
}

// ScrubEvery returns the time in which each copy reads all its data once, or 0 if scrubbing is off.
func (s Settings) ScrubEvery() time.Duration {
	every, err := time.ParseDuration(s.Get(KeyScrubEvery))
	if err != nil {
		return DefaultScrubEvery
	}
	return every
}

// NoBackup reports whether the volume is left out of the archive.
func (s Settings) NoBackup() bool { return s.Get(KeyBackup) == "no" }

// Group returns the name of the volume's group, or "".
func (s Settings) Group() string { return s.Get(KeyGroup) }
