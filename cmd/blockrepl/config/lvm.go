package config

import (
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: the key images, and the links in the data directory. Does: checks the thin pool and the logical
// volumes. Goes to: check.

// pool returns the thin pool for new images, or zero if they are files.
func (c *Config) pool() lvm.Name {
	pool, _ := lvm.Parse(c.Images) // checked by checkImages
	return pool
}

func (c *Config) lvm() *lvm.Store {
	return lvm.New(c.pool(), filepath.Dir(datadir.ImageFile(c.Data, "")), c.Cluster, c.ID)
}

func (c *Config) checkImages(p *problems) {
	_, err := lvm.Parse(c.Images)
	p.add(err)
}

func findLogicalVolumes(s *checker, p *problems) {
	wrong, notes := s.lvm().Check()
	*p = append(*p, wrong...)
	s.notes = append(s.notes, notes...)
}
