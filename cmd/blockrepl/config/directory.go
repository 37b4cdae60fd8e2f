package config

import (
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a [[volume]] table that the [[server]] tables no longer fit. Does: looks in the cluster's directory,
// which the tables only seed. Goes to: check.go, which accepts what commands have outdated.

// directory returns the directory in the data directory. It is empty if unreadable, which the server reports.
func (c *Config) directory() *directory.Metadata {
	t, err := dirsync.Read(c.Data, datadir.OSFiles{})
	if err != nil {
		return new(directory.Metadata)
	}
	return t
}

// remembers reports whether a server belongs to the cluster, or once did.
func (c *Config) remembers(server string) bool {
	id, err := record.ParseServerID(server)
	_, ok := c.directory().Server(id)
	return err == nil && ok
}

// exists reports whether a volume was created already.
func (c *Config) exists(volume string) bool { return len(c.directory().Holders(volume)) > 0 }
