package disks

import (
	"path/filepath"
	"slices"
	"time"
)

// Comes from: a command that writes the configuration of a new server. Does: looks for disks that the operator has
// mounted, and changes nothing. Goes to: the operator, who adds their [[disk]] sections.

// Candidate is a directory that could be one of a server's disks.
type Candidate struct {
	Path       string
	TotalBytes int64
	// Cluster, Server and Name come from the disk's label file. They are "" if no server has used the directory.
	Cluster, Server, Name string
}

// AdoptFile returns the path of the marker file that the operator creates to hand another server's disk over to this
// server.
func (c *Candidate) AdoptFile() string { return filepath.Join(c.Path, adoptName) }

// Discover returns the possible disks among root and its subdirectories, sorted by path: those that are mount points or
// have a label file. If a directory hangs, Discover returns after checkWait with what it has found so far.
func Discover(host Host, root string) []Candidate {
	found := make(chan *Candidate, Max+1) // buffered, so that the goroutine can end after a timeout
	go func() {                           // the goroutine is abandoned if a disk hangs
		defer close(found)
		names, _ := host.List(root) // most hosts have no such directory
		slices.Sort(names)
		for _, name := range append([]string{"."}, names...) {
			if c := candidateAt(host, filepath.Join(root, name)); c != nil && len(found) < cap(found) {
				found <- c
			}
		}
	}()
	var list []Candidate
	for timeout := time.After(checkWait); ; {
		select {
		case c, more := <-found:
			if !more {
				return list
			}
			list = append(list, *c)
		case <-timeout:
			return list
		}
	}
}

// candidateAt describes dir as a possible disk. It returns nil unless dir is a mount point or has a label file.
func candidateAt(host Host, dir string) *Candidate {
	space, err := host.Space(dir)
	if err != nil {
		return nil
	}
	c := &Candidate{Path: dir, TotalBytes: space.TotalBytes}
	if seen, _ := readDiskDir(host, dir); seen.label != nil { // an unreadable directory may still be a mount point
		c.Cluster = seen.label.Cluster
		c.Server = seen.label.Server
		c.Name = seen.label.Name
		return c
	}
	if parent, err := host.Space(filepath.Dir(dir)); err != nil || parent.FileSystem == space.FileSystem {
		return nil
	}
	return c
}
