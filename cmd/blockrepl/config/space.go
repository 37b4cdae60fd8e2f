package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: a valid configuration. Does: compares the space that images and journal may need with the free
// space. Goes to: check and startup, which only warn, because images are sparse and file systems can grow.

// fsUsage is the needed and the free space of one file system.
type fsUsage struct {
	space.Needs
	path string // the first configured path on it
	free int64  // bytes
	keep int64  // bytes of records that may be kept for servers that are away
}

// SpaceWarnings returns a line for each file system that is too small for the configuration.
func (c *Config) SpaceWarnings() []string {
	var usages []*fsUsage
	byID := map[uint64]*fsUsage{}
	at := func(path string) *fsUsage {
		fs, err := space.Below(path)
		if err != nil {
			return &fsUsage{} // CheckHost reports the bad path
		}
		if byID[fs.ID] == nil {
			byID[fs.ID] = &fsUsage{path: path, free: fs.Free, Needs: space.Needs{Total: fs.Total}}
			usages = append(usages, byID[fs.ID])
		}
		return byID[fs.ID]
	}
	data := at(c.journalHome())
	data.Ballast = journal.BallastBytes(c.recordsDir())
	logsOnDisks := c.logsOnDisks()
	data.Journal = !logsOnDisks
	for _, v := range c.LocalVolumes() {
		if slices.Contains(v.Witnesses, c.ID) {
			continue // a witness holds no data
		}
		if path := v.ImagePath(c.Data); !strings.HasPrefix(path, "/dev/") && !ImageHangs(v.Image) && !c.lvm().Manages(path) && !c.onDisk(path) {
			at(path).Add(image.SpaceNeedOf(path, int64(v.Size)))
		}
		if logsOnDisks && !ImageHangs(v.Image) && c.onDisk(v.ImagePath(c.Data)) {
			continue
		}
		data.Journal = true
		if len(v.copies()) > 1 {
			data.keep += int64(v.Keep)
		}
	}
	if !data.Journal && data.Left == 0 {
		usages = slices.DeleteFunc(usages, func(r *fsUsage) bool { return r == data }) // no write waits for it
	}
	var lines []string
	for _, r := range usages {
		if text := r.shortfall(); text != "" {
			lines = append(lines, fmt.Sprintf("the file system of %s has %s free, but needs %s", r.path, units.Bytes(r.free), text))
		}
	}
	return lines
}

// logsOnDisks reports whether no copy on a [[disk]] has its log beside the data directory's journal.
func (c *Config) logsOnDisks() bool {
	usesData := func(d Disk) bool {
		return d.Pool != "" && cmp.Or(d.Store, disks.Data) == disks.Data || d.Path != "" && d.Journal == "" && c.journalHome() != c.Data
	}
	return len(c.Disks) > 0 && !slices.ContainsFunc(c.Disks, usesData)
}

// shortfall describes the space needed and the effect of lacking it, or returns "" if there is enough.
func (r *fsUsage) shortfall() string {
	full := r.Full() + r.Left
	switch {
	case r.free < r.Now():
		return units.Bytes(r.Now()) + " for clients to write. Until then writes wait: free some space there"
	case r.free < full:
		return units.Bytes(full) + " when its volumes are full. Then writes wait: make it larger, or put images elsewhere"
	case r.free < full+r.keep:
		return units.Bytes(full+r.keep) + " to keep all the records that `keep` allows for servers that are away. Without them such a server is resynced when it is back: make it larger, or lower `keep`"
	}
	return ""
}
