package objstore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an upload whose object could not be locked. Does: remembers the object. Goes to: the status at once, and
// the Retainer, which locks the object as soon as the store allows it.

// unlockedNamesMax bounds the names that are remembered for one volume. Beyond it the Retainer extends all objects.
const unlockedNamesMax = 256

// UnlockedUploads holds the objects that a server has uploaded without their lock.
type UnlockedUploads struct {
	mu      sync.Mutex // guards volumes
	volumes map[record.VolumeID]UnlockedOfVolume
}

// UnlockedOfVolume holds the unlocked uploads of one volume.
type UnlockedOfVolume struct {
	Names []string // of the first objects
	Count int      // of all objects, also those beyond Names
	Cause error    // for the last object
}

// UnlockedIn returns the unlocked uploads of a store. Only a bucket has any.
func UnlockedIn(s Store) *UnlockedUploads {
	if b, ok := WithoutRetries(s).(*bucket); ok {
		return &b.unlocked
	}
	return new(UnlockedUploads)
}

// note remembers an object if the attempt to lock it has failed.
func (u *UnlockedUploads) note(name string, failed error) {
	owner := strings.Split(name, "/")[1] // UUID, or FAMILY.UUID
	var id record.VolumeID
	if failed == nil || errors.Is(failed, ErrMissing) || id.UnmarshalText([]byte(owner[strings.IndexByte(owner, '.')+1:])) != nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.volumes == nil {
		u.volumes = map[record.VolumeID]UnlockedOfVolume{}
	}
	v := u.volumes[id]
	if v.Count < unlockedNamesMax {
		v.Names = append(slices.Clip(v.Names), name)
	}
	v.Count++
	v.Cause = fmt.Errorf("%w: %s: %w", ErrUnlocked, name, failed)
	u.volumes[id] = v
}

// Of returns the unlocked uploads of one volume.
func (u *UnlockedUploads) Of(id record.VolumeID) UnlockedOfVolume {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.volumes[id]
}

// Forget drops a volume's objects, which are locked now, unless more have been noted meanwhile.
func (u *UnlockedUploads) Forget(id record.VolumeID, locked UnlockedOfVolume) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.volumes[id].Count == locked.Count {
		delete(u.volumes, id)
	}
}

// ErrUnlocked means that an object of a living backup lacks retention.
var ErrUnlocked = errors.New("an object lacks its retention")
