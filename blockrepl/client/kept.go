package client

import (
	"encoding/json"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"
)

// KeptVolume is a removed volume that can be restored. Two values decoded from equal responses compare equal with ==.
type KeptVolume struct {
	Name        string `json:"name"`         // the name with a part of the UUID, as Client.Restore accepts it
	UUID        string `json:"uuid"`         // the volume's uuid, which a rename does not change
	SizeBytes   int64  `json:"size_bytes"`   // the volume's size
	KeptSeconds int64  `json:"kept_seconds"` // remaining retention
	// Removed is when the volume or the copy was removed. It is zero if no server has reported that.
	Removed time.Time `json:"removed,omitzero"`
	// Copy marks a former member's leftover copy. It is outdated, and cannot be restored.
	Copy bool `json:"copy,omitempty"`
	// Project is the name of the project that had the volume, or "".
	Project string `json:"project,omitempty"`
	// Keepers provides the field Servers. The pointer is never nil in a server's response.
	*Keepers
}

// Keepers holds the servers that keep a KeptVolume's data. It is a separate type behind a pointer, because a slice in
// KeptVolume itself would make that type incomparable with ==.
type Keepers struct {
	// Servers keep the volume's data. Equal lists share the slice, so do not modify it.
	Servers []string `json:"servers,omitempty"`
}

// keepersInUse interns the Keepers values: it maps a list of servers to the one Keepers for that list, for as long as
// the program refers to it.
var keepersInUse sync.Map // string → weak.Pointer[Keepers]

// KeptOn returns the Keepers for a list of servers: the same pointer for the same list.
func KeptOn(servers ...string) *Keepers {
	key := strings.Join(servers, "\x00")
	fresh := &Keepers{Servers: slices.Clip(append([]string(nil), servers...))}
	for {
		entry, known := keepersInUse.LoadOrStore(key, weak.Make(fresh))
		if !known {
			runtime.AddCleanup(fresh, func(entry any) { keepersInUse.CompareAndDelete(key, entry) }, entry)
			return fresh
		}
		if k := entry.(weak.Pointer[Keepers]).Value(); k != nil {
			return k
		}
		keepersInUse.CompareAndDelete(key, entry) // the value was garbage collected, but its cleanup has not run yet
	}
}

// UnmarshalJSON decodes a server's answer.
func (v *KeptVolume) UnmarshalJSON(data []byte) error {
	type fields KeptVolume // a type without UnmarshalJSON, to avoid recursion
	decoded := fields{Keepers: &Keepers{}}
	if err := json.Unmarshal(data, &decoded); err != nil {
		return err
	}
	*v = KeptVolume(decoded)
	v.Keepers = KeptOn(v.Servers...)
	return nil
}

// RemovedOn returns the restorable volumes whose data the server keeps. Former copies are not among them.
func (l *VolumeList) RemovedOn(server string) []KeptVolume {
	return slices.DeleteFunc(slices.Clone(l.Removed), func(k KeptVolume) bool {
		return k.Copy || k.Keepers == nil || !slices.Contains(k.Servers, server)
	})
}
