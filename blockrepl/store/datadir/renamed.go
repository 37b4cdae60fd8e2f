package datadir

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a journal's logs, by name. Does: detects a volume that was renamed only in the configuration,
// which would create an empty, healthy volume where clients expect their data. Goes to: startup and
// `blockrepl check`.

// Volume is a volume in the configuration.
type Volume struct {
	Name    string
	Size    int64             // bytes
	Servers []record.ServerID // all of the volume's members, in any order
}

// Renamed returns a warning if v looks like a volume that was renamed in the configuration, and "" otherwise. That is
// the case if v has no log, while a volume that is no longer configured has a log with the same size and servers.
func Renamed(v *Volume, configured []Volume, logs map[string]*journal.Log) string {
	if logs[v.Name] != nil {
		return ""
	}
	named := func(name string) bool {
		return slices.ContainsFunc(configured, func(o Volume) bool { return o.Name == name })
	}
	for _, name := range slices.Sorted(maps.Keys(logs)) {
		if named(name) || !looksLike(v, logs[name]) {
			continue
		}
		return fmt.Sprintf("the data directory has volume %q, which the configuration no longer names, and %q has its size and servers: a [[volume]] table does not rename a volume, so name it %q again, and use `blockrepl volume rename`",
			name, v.Name, name)
	}
	return ""
}

// looksLike reports whether log belongs to an existing volume with v's size and servers.
func looksLike(v *Volume, log *journal.Log) bool {
	hard, ok, err := LoadHard(log)
	if err != nil || !ok || hard.State.Epoch.IsZero() {
		return false
	}
	var clientMap writers.ClientMap
	if _, err := loadMeta(log, keyClientMap, &clientMap); err != nil {
		return false
	}
	size := cmp.Or(clientMap.Size, hard.State.Size)
	return (v.Size == size || v.Size == hard.State.Size) && slices.Equal(sortedIDs(v.Servers), sortedIDs(hard.State.MemberIDs()))
}

func sortedIDs(ids []record.ServerID) []record.ServerID {
	return slices.SortedFunc(slices.Values(ids), record.ServerID.Compare)
}
