package config

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: the data directory's catalog of volumes created or removed by command. Does: compares the catalog with
// the configuration file, which need not list those volumes. Goes to: check and reload.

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

// findPermissions reports each client permission in [nbd_tls] that names a volume that does not exist.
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

// IgnoredSections returns the reason for each [[volume]] section that the server ignores, by volume name. A section is
// ignored once a command has renamed or removed its volume.
func (c *Config) IgnoredSections() map[string]string {
	why := map[string]string{}
	d := c.directory()
	for _, v := range c.Volumes {
		former, had := d.Former(v.Name)
		reused := slices.ContainsFunc(d.Holders(v.Name), func(h directory.Volume) bool { return h.Name == v.Name && h.State == directory.Living })
		switch {
		case !had || reused:
		case former.State == directory.Living:
			why[v.Name] = fmt.Sprintf("volume %q was renamed by command: call it %q in this file", v.Name, former.Name)
		default:
			why[v.Name] = fmt.Sprintf("volume %q was removed by command: take its [[volume]] table out of this file", v.Name)
		}
	}
	return why
}

// declaredVolumes returns this server's volumes from the configuration, without those that a command has renamed or
// removed.
func (c *Config) declaredVolumes() []Volume {
	ignored := c.IgnoredSections()
	return slices.DeleteFunc(c.LocalVolumes(), func(v Volume) bool { return ignored[v.Name] != "" })
}
