package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: the [[disk]] sections of the configuration. Does: checks them, and converts them for package disks. Goes
// to: check, startup and reload.

// Disk is one of this server's disks.
type Disk struct {
	Name string   `toml:"name"`
	Path string   `toml:"path,omitempty"` // a directory
	Pool string   `toml:"pool,omitempty"` // or a thin pool, as GROUP/POOL
	Tags []string `toml:"tags,omitempty"`
	// Journal is a directory on a faster disk for the logs of a directory's copies. The default is the top-level key.
	Journal string `toml:"journal,omitempty"`
	// Store names the disk with the logs, snapshots and checksums of a pool's copies. The default is the data directory.
	Store string `toml:"store,omitempty"`
	// StoreFor lists the values of the volume option image, such as raw devices, whose copies use this directory's store.
	StoreFor []string `toml:"store_for,omitempty"`
	// Overcommit, unless it is nil, overrides the server-wide overcommit limit for this disk.
	Overcommit *float64 `toml:"overcommit,omitempty"`
}

func (d *Disk) config() (c disks.Config, err error) {
	c = disks.Config{Name: d.Name, Tags: d.Tags, Store: d.Store, Overcommit: d.Overcommit}
	for _, path := range d.StoreFor {
		c.StoreFor = append(c.StoreFor, filepath.Clean(path))
	}
	if d.Journal != "" {
		c.Journal = filepath.Clean(d.Journal)
	}
	if d.Path != "" {
		c.Path = filepath.Clean(d.Path)
	}
	if d.Pool != "" {
		c.Pool, err = lvm.Parse(lvm.Prefix + strings.TrimPrefix(d.Pool, lvm.Prefix))
	}
	return c, err
}

// DiskConfigs converts the validated [[disk]] sections for package disks.
func (c *Config) DiskConfigs() (list []disks.Config) {
	for i := range c.Disks {
		d, _ := c.Disks[i].config() // checked by checkDisks
		list = append(list, d)
	}
	return list
}

func (c *Config) checkDisks(p *problems) {
	if c.Door && len(c.Disks) > 0 {
		p.addf("a door (proxy) holds no volumes: remove its [[disk]] tables, or door = true")
	}
	for i := range c.Disks {
		if limit := c.Disks[i].Overcommit; limit != nil {
			if err := placement.CheckOvercommit(*limit); err != nil {
				p.addf("disk %q: %v", c.Disks[i].Name, err)
			}
		}
		if _, err := c.Disks[i].config(); err != nil {
			p.addf("disk %q: pool %q: want GROUP/POOL, as vg0/thin", c.Disks[i].Name, c.Disks[i].Pool)
			return
		}
	}
	*p = append(*p, disks.CheckConfig(c.DiskConfigs(), disks.Config{Path: filepath.Dir(datadir.ImageFile(c.Data, "")), Pool: c.pool()})...)
}

// onDisk reports whether the image at path is on one of the configured disks, or would be created there. Callers must
// not follow the symlink at such a path, because the disk may hang.
func (c *Config) onDisk(path string) bool {
	if _, linked := disks.Linked(path); linked {
		return true
	}
	length, _, _ := disks.OS{}.Stat(path)
	return len(c.Disks) > 0 && length == 0 && filepath.Dir(path) == filepath.Dir(datadir.ImageFile(c.Data, ""))
}

// diskOptions describes the server to the checks of package disks.
func (c *Config) diskOptions() disks.Options {
	return disks.Options{Cluster: c.Cluster, Server: c.ID, DataDir: c.Data, Host: disks.OS{Files: datadir.OSFiles{}}, Mounts: disks.HostMounts, NameOf: func(handle string) string {
		list, _ := c.Catalog() // without a catalog, the name comes from the image's file name
		return disks.NameIn(list, c.Data, handle)
	}, InspectStore: func(d disks.Config, id string) (string, error) {
		return stores.Inspect(disks.OS{Files: datadir.OSFiles{}}, d, id, datadir.OwnJournalDir(c.Data, c.Journal))
	}}
}

func findRemovedDisks(s *checker, p *problems) {
	if checkWritableDir("data", s.Data) == nil { // otherwise findDataDir reports it
		*p = append(*p, disks.CheckRemoval(s.diskOptions(), s.DiskConfigs())...)
	}
}

// checkDisksOfLogs reports the known disks that hold the log of a copy, and have no table. logs are those of the data directory.
func (c *Config) checkDisksOfLogs(known []disks.Disk, logs []datadir.NamedLog, p *problems) {
	for _, d := range known {
		if slices.ContainsFunc(c.Disks, func(table Disk) bool { return table.Name == d.Name && table.Path != "" }) {
			continue
		}
		for _, n := range logs {
			if home, _, _ := datadir.LoadHome(n.Log); home.Store == d.ID { // a damaged anchor names no store
				p.addf("disk %q still holds the log of %s: keep its [[disk]] table until it is empty, and type: %v", d.Name, n.Name, finding.Run("disk drain", c.ID+"/"+d.Name))
				break
			}
		}
	}
}

func findDisks(s *checker, p *problems) {
	wrong, notes := s.inspectDisks()
	*p = append(*p, wrong...)
	s.disksWork = len(wrong) == 0
	s.notes = append(s.notes, notes...)
}

// DiskNotes describes the problems of the configured disks as notes, and not as errors, because a failed disk must not
// keep a reload from applying other changes.
func (c *Config) DiskNotes() []string {
	wrong, notes := c.inspectDisks()
	for _, err := range wrong {
		notes = append(notes, err.Error())
	}
	return notes
}

// DisksDir is the directory below which the systemd unit lets the server write.
const DisksDir = "/srv/blockrepl"

func (c *Config) inspectDisks() (wrong []error, notes []string) {
	list := c.DiskConfigs()
	if len(list) == 0 {
		return nil, nil
	}
	wrong, notes = disks.Check(c.diskOptions(), list)
	_, err := os.Stat("/run/systemd/system")
	// Warn of disks that the systemd unit may not write to, but only when running outside that unit. Inside the unit,
	// disks.Check itself finds an unwritable disk.
	if err == nil && c.Path == DefaultFile && os.Getenv("INVOCATION_ID") == "" {
		notes = append(notes, unitNotes(list)...)
	}
	return wrong, notes
}

// unitNotes names the directories of disks to which the packaged systemd unit may not write.
func unitNotes(list []disks.Config) (notes []string) {
	note := func(what, path string) {
		if path != "" && !strings.HasPrefix(path+"/", DisksDir+"/") && !strings.HasPrefix(path+"/", Default().Data+"/") {
			notes = append(notes, fmt.Sprintf("%s is not below %s, so the unit needs ReadWritePaths=-%s; see `systemctl cat blockrepl`", what, DisksDir, path))
		}
	}
	for _, d := range list {
		note("disk "+d.Name, d.Path)
		if d.Journal != d.Path {
			note("the journal of disk "+d.Name, d.Journal)
		}
	}
	return notes
}
