package disks

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// Comes from: a command that gives disks to a server. Does: looks for disks that the operator has mounted, and changes
// nothing. Goes to: package setup, which writes their [[disk]] sections.

// Candidate is a directory that could be one of a server's disks.
type Candidate struct {
	Path  string
	Empty bool // it holds nothing but what mkfs has made
	// Cluster, Server and Name come from the disk's label file. They are "" if no server has used the directory.
	Cluster, Server, Name string
}

// AdoptFile returns the path of the marker file that the operator creates to hand another server's disk over to this
// server.
func (c *Candidate) AdoptFile() string { return filepath.Join(c.Path, adoptName) }

// ReplaceFile returns the path of the marker file that makes the directory take the place of a lost disk.
func (c *Candidate) ReplaceFile() string { return filepath.Join(c.Path, markerName) }

// Discover returns the possible disks among root and its subdirectories, sorted by path: those that are mount points or
// have a label file. It fails after checkWait if a directory hangs.
func Discover(host Host, root string) ([]Candidate, error) {
	found := make(chan []Candidate, 1) // buffered, so that the goroutine can end after a timeout
	go func() {                        // the goroutine is abandoned if a disk hangs
		names, _ := host.List(root) // most hosts have no such directory
		slices.Sort(names)
		var list []Candidate
		for _, name := range append([]string{"."}, names...) {
			if c := CandidateAt(host, filepath.Join(root, name)); c != nil {
				list = append(list, *c)
			}
		}
		found <- list
	}()
	select {
	case list := <-found:
		return list, nil
	case <-time.After(checkWait):
		return nil, fmt.Errorf("a disk at %s does not answer", root)
	}
}

// CandidateAt describes dir as a possible disk. It returns nil unless dir is a mount point or has a label file.
func CandidateAt(host Host, dir string) *Candidate {
	space, err := host.Space(dir)
	if err != nil {
		return nil
	}
	c := &Candidate{Path: dir}
	seen, err := readDiskDir(host, dir) // an unreadable directory may still be a mount point
	c.Empty = err == nil && !slices.ContainsFunc(seen.names, func(name string) bool { return name != "lost+found" && name != markerName })
	if seen.label != nil {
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
