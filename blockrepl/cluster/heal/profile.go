package heal

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// ProfileOf returns the profile in a server's entry in the directory.
func ProfileOf(e directory.Server, now time.Time) Profile {
	p := Profile{Place: e.Place, Tags: e.Tags, Door: e.Door, Draining: e.Draining, Cordoned: e.Cordon.Lasting}
	if end := e.Cordon.Until; !end.IsZero() {
		p.Maintenance = max(0, end.Sub(now))
		p.RanOut = p.Maintenance == 0
	}
	return p
}

// Announcement returns the part of the profile that a server enters in the directory itself.
func (p Profile) Announcement() directory.Profile {
	return directory.Profile{Place: p.Place, Tags: p.Tags, Door: p.Door, Draining: p.Draining}
}
