package peer

import "time"

// Comes from: watch.go, when a peer falls silent. Does: gives the volumes with clients a head start, because each step of
// their failovers would otherwise queue behind the same step of hundreds of unused volumes. Goes to: watch.go.

// untold holds the volumes that have yet to learn that the peer is silent.
type untold struct {
	volumes []Volume
	until   time.Duration // the length of the silence at which they all learn of it
}

// postpone returns the volumes to tell at once, and keeps the others until the silence has the given length.
func (u *untold) postpone(all []Volume, until time.Duration) []Volume {
	used, unused := splitByUse(all)
	if len(used) == 0 || len(unused) <= unusedAtOnce {
		return all
	}
	*u = untold{volumes: unused, until: until}
	return used
}

// due removes and returns the volumes to tell after a silence of the given length. A volume that has got a client waits no
// longer.
func (u *untold) due(silence time.Duration) (list []Volume) {
	if silence < u.until {
		list, u.volumes = splitByUse(u.volumes)
		return list
	}
	list = u.volumes
	u.volumes = nil
	return list
}

func splitByUse(all []Volume) (used, unused []Volume) {
	for _, v := range all {
		if v.MayHaveClients() {
			used = append(used, v)
		} else {
			unused = append(unused, v)
		}
	}
	return used, unused
}
