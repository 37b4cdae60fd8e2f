package directory

import (
	"cmp"
	"slices"
)

// A group is the set of living volumes whose option "group" has one value. It has no entry of its own: each master
// copies the option into its volume's Seats, so every server knows the members even while some of them are down.

// Group returns the volumes of a group, sorted by name.
func (t *Metadata) Group(name string) []Volume {
	list := Find[Volume](t, inGroup+name)
	slices.SortStableFunc(list, func(a, b Volume) int { return cmp.Compare(a.Name, b.Name) })
	return list
}
