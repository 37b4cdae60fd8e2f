package disks

import (
	"path/filepath"
	"slices"
	"time"
)

// Comes from: a command that writes the configuration of a new server. Does: looks for disks that the operator has
// mounted, and changes nothing. Goes to: the operator, who adds their tables.

// Candidate is a directory that could be one of a server's disks.
type Candidate struct {
	Path       string
	TotalBytes int64
	// Cluster, Server and Name are those of its label. They are "" if no server has used it.
	Cluster, Server, Name string
}

// AdoptFile returns the file by which the operator hands the disk of another server to this one.
func (c *Candidate) AdoptFile() string { return filepath.Join(c.Path, adoptName) }

// Discover returns those of root and its entries that are mount points or have a label, sorted by path. It stops at
// one that does not answer.
func Discover(host Host, root string) []Candidate {
	found := make(chan *Candidate, Max+1) // so that no goroutine waits for a receiver that has given up
	go func() {                           // it is left behind if a disk hangs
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

// candidateAt returns nil unless dir is a mount point or has a label.
func candidateAt(host Host, dir string) *Candidate {
	space, err := host.Space(dir)
	if err != nil {
		return nil
	}
	c := &Candidate{Path: dir, TotalBytes: space.TotalBytes}
	if seen, _ := look(host, dir); seen.label != nil { // an unreadable one may still be a mount point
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
