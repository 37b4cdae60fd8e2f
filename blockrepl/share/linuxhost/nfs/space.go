package nfs

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"golang.org/x/sys/unix"
)

var _ export.FileServer = (*server)(nil)

// Space implements export.FileServer.
func (s *server) Space() *client.ShareSpace { return s.space.Load() }

// measureSpace may wait for the device. After an error the space is unknown.
func (s *server) measureSpace() {
	var stat unix.Statfs_t
	if unix.Fstatfs(int(s.volume.root.Fd()), &stat) != nil {
		s.space.Store(nil)
		return
	}
	s.space.Store(spaceOf(&stat))
}

// spaceOf counts as df does, so the blocks that are reserved for root are neither used nor free.
func spaceOf(stat *unix.Statfs_t) *client.ShareSpace {
	blockBytes := int64(stat.Frsize)
	return &client.ShareSpace{
		UsedBytes: int64(stat.Blocks-stat.Bfree) * blockBytes, FreeBytes: int64(stat.Bavail) * blockBytes,
		UsedInodes: int64(stat.Files - stat.Ffree), FreeInodes: int64(stat.Ffree),
	}
}
