package config

import (
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a [[volume]] section that no longer fits the [[server]] sections. Does: looks in the cluster's directory
// (its list of volumes and servers), for which the file gives only the initial entries. Goes to: check.go, which
// accepts a section that later commands have made outdated.

// directory returns this server's stored copy of the cluster's list of volumes and servers. It returns empty metadata
// if the copy is unreadable, which the server reports.
func (c *Config) directory() *directory.Metadata {
	t, err := dirsync.Read(c.Data, datadir.OSFiles{})
	if err != nil {
		return new(directory.Metadata)
	}
	return t
}

// knowsServer reports whether a server belongs to the cluster, or once did.
func (c *Config) knowsServer(server string) bool {
	id, err := record.ParseServerID(server)
	_, ok := c.directory().Server(id)
	return err == nil && ok
}

// exists reports whether the cluster has already created a volume with that name.
func (c *Config) exists(volume string) bool { return len(c.directory().Holders(volume)) > 0 }
