package client

import (
	"encoding/json"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"
)

// KeptVolume is a removed volume that can be restored. Equal answers give values that are equal under ==.
type KeptVolume struct {
	Name        string `json:"name"` // with a part of its uuid, as Restore takes it
	UUID        string `json:"uuid"`
	SizeBytes   int64  `json:"size_bytes"`
	KeptSeconds int64  `json:"kept_seconds"` // remaining retention
	// Copy marks a former member's leftover copy. It is outdated, and cannot be restored.
	Copy bool `json:"copy,omitempty"`
	// Keepers provides the field Servers. It is never nil in an answer.
	*Keepers
}

// Keepers holds the servers of a KeptVolume. A slice in KeptVolume itself would forbid ==.
type Keepers struct {
	// Servers keep the volume's data. Equal lists share the slice, so do not modify it.
	Servers []string `json:"servers,omitempty"`
}

// keepersInUse maps a list of servers to its only Keepers, for as long as a program refers to it.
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
		keepersInUse.CompareAndDelete(key, entry) // collected, and its cleanup has yet to run
	}
}

// UnmarshalJSON decodes a server's answer.
func (v *KeptVolume) UnmarshalJSON(data []byte) error {
	type fields KeptVolume // without this method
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
