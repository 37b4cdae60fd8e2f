package archive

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

// unlockedUploads holds the objects that a server has uploaded without their lock.
type unlockedUploads struct {
	mu      sync.Mutex // guards volumes
	volumes map[record.VolumeID]unlockedOfVolume
}

type unlockedOfVolume struct {
	names []string // of the first objects
	count int
	cause error // for the last object
}

// unlockedIn returns the unlocked uploads of a store. Only a bucket has any.
func unlockedIn(s Store) *unlockedUploads {
	if b, ok := withoutRetries(s).(*bucket); ok {
		return &b.unlocked
	}
	return new(unlockedUploads)
}

// UnlockedUpload returns an ErrUnlocked if an object of the volume was uploaded through a.Store without its lock, and no
// Retainer has locked it since. It does not contact the store.
func (a *Archive) UnlockedUpload() error { return unlockedIn(a.Store).of(a.Volume).cause }

// note remembers an object if the attempt to lock it has failed.
func (u *unlockedUploads) note(name string, failed error) {
	owner := strings.Split(name, "/")[1] // UUID, or FAMILY.UUID
	var id record.VolumeID
	if failed == nil || errors.Is(failed, ErrMissing) || id.UnmarshalText([]byte(owner[strings.IndexByte(owner, '.')+1:])) != nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.volumes == nil {
		u.volumes = map[record.VolumeID]unlockedOfVolume{}
	}
	v := u.volumes[id]
	if v.count < unlockedNamesMax {
		v.names = append(slices.Clip(v.names), name)
	}
	v.count++
	v.cause = fmt.Errorf("%w: %s: %w", ErrUnlocked, name, failed)
	u.volumes[id] = v
}

func (u *unlockedUploads) of(id record.VolumeID) unlockedOfVolume {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.volumes[id]
}

// forget drops a volume's objects, which are locked now, unless more have been noted meanwhile.
func (u *unlockedUploads) forget(id record.VolumeID, locked unlockedOfVolume) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.volumes[id].count == locked.count {
		delete(u.volumes, id)
	}
}
