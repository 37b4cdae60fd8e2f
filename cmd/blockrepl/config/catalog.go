package config

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: the data directory's catalog of volumes created or removed by command. Does: compares it with
// the file, which need not list them. Goes to: check and reload.

// Catalog returns the data directory's volume catalog. It is empty if unreadable, which other rules report.
func (c *Config) Catalog() (list []datadir.Entry, damaged []error) {
	list, byID, err := datadir.OpenCatalog(c.Data, datadir.OSFiles{}).Load()
	if err != nil {
		return nil, nil
	}
	for _, why := range byID {
		damaged = append(damaged, fmt.Errorf("%w; copy this file from another server of the volume", why))
	}
	return list, damaged
}

// findPermissions reports permissions for volumes that do not exist.
func findPermissions(s *checker, p *problems) {
	list, _ := s.Catalog()
	for _, client := range s.NBDTLS.Clients {
		for _, name := range client.Volumes {
			created := slices.ContainsFunc(list, func(e datadir.Entry) bool { return !e.IsRemoved() && (e.Name == name || slices.Contains(e.Also, name)) })
			if created || s.volume(name) != nil {
				continue
			}
			if now := renamedTo(list, name); now != "" {
				p.addf("nbd_tls: client %q: volume %q is called %q now", client.Name, name, now)
			} else {
				p.addf("nbd_tls: client %q: no volume %q", client.Name, name)
			}
		}
	}
}

// renamedTo returns the current name of the volume formerly called old, or "".
func renamedTo(list []datadir.Entry, old string) string {
	if slices.ContainsFunc(list, func(e datadir.Entry) bool { return !e.IsRemoved() && e.Name == old }) {
		return ""
	}
	for _, e := range list {
		if !e.IsRemoved() && slices.Contains(e.Former, old) {
			return e.Name
		}
	}
	return ""
}

// removedTables returns a note for each table that is ignored because a command removed or renamed its
// volume.
func (c *Config) removedTables() (lines []string) {
	list, _ := c.Catalog()
	for _, v := range c.Volumes {
		if text := IgnoredTable(list, v.Name); text != "" {
			lines = append(lines, text)
		}
	}
	return lines
}

// IgnoredTable explains why the server ignores a [[volume]] table, or returns "" if the table applies.
func IgnoredTable(list []datadir.Entry, table string) string {
	switch e := datadir.TableOf(list, table); {
	case e == nil || !e.IsRemoved() && e.Name == table:
		return ""
	case !e.IsRemoved():
		return fmt.Sprintf("volume %q was renamed by command: call it %q in this file", table, e.Name)
	case slices.ContainsFunc(list, func(o datadir.Entry) bool { return !o.IsRemoved() && o.Name == table }):
		return fmt.Sprintf("volume %q was removed by command, and another one has its name: take the [[volume]] table out of this file; the volume needs none", table)
	}
	return fmt.Sprintf("volume %q was removed by command: take its [[volume]] table out of this file", table)
}

// declaredVolumes returns the local volumes whose tables are not ignored.
func (c *Config) declaredVolumes() []Volume {
	list, _ := c.Catalog()
	return slices.DeleteFunc(c.LocalVolumes(), func(v Volume) bool { return IgnoredTable(list, v.Name) != "" })
}
