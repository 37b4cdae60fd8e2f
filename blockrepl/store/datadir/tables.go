package datadir

import "slices"

// Comes from: the names of the configuration's tables. Does: finds the volume that each refers to, since a
// name may have been reused. Goes to: startup, reload and `blockrepl check`.

// TableOf returns the catalog entry that a table refers to. It returns nil if the table creates a new volume,
// or if no command has changed its volume.
//
// A volume that was removed while the table existed takes precedence (Entry.Shadows): the table created it,
// and is unrelated to later volumes of that name.
func TableOf(list []Entry, table string) *Entry {
	var now, before *Entry
	for i := range list {
		switch e := &list[i]; {
		case e.IsRemoved():
			if e.Shadows && slices.Contains(e.Names(), table) {
				return e
			}
		case e.Name == table:
			now = e
		case slices.Contains(e.Former, table):
			before = e
		}
	}
	if now != nil {
		return now
	}
	return before
}
