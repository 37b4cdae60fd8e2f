package commands

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: join, whose configuration has no [[disk]] table. Does: names the disks of this host, which the server would
// leave unused. Goes to: the operator, who decides, because a disk may belong to another server or program.

func findDisks() []disks.Candidate {
	return disks.Discover(disks.OS{Files: datadir.OSFiles{}}, config.DisksDir)
}

// printDiskSections prints a [[disk]] table for each of the disks.
func printDiskSections(w io.Writer, found []disks.Candidate, joined *client.JoinReport, configFile string) {
	if len(found) == 0 {
		return
	}
	fmt.Fprintf(w, "\nthis host has disks that the server will not use; it keeps its images in the data directory unless you give the\ndisks to the server's user, and add their tables to %s:\n", configFile)
	taken := map[string]bool{disks.Data: true}
	for i, d := range found {
		name := d.Name
		if name == "" {
			name = filepath.Base(d.Path)
		}
		if taken[name] || placement.CheckWord("name", name) != nil {
			name = fmt.Sprint("disk", i)
		}
		taken[name] = true
		fmt.Fprintf(w, "   [[disk]] # %s%s\n   name = %q\n   path = %q\n", units.Bytes(d.TotalBytes), formerUse(&d, joined), name, d.Path)
	}
}

// formerUse returns a clause about the server that has used a disk, or "".
func formerUse(d *disks.Candidate, joined *client.JoinReport) string {
	switch {
	case d.Server == "":
		return ""
	case d.Cluster == joined.Cluster && d.Server == joined.Server:
		return "; it was a disk of this server, and its images will be found again"
	}
	return fmt.Sprintf("; it is a disk of server %q in cluster %q; to take it over with its images: touch %s", d.Server, d.Cluster, units.ShellWord(d.AdoptFile()))
}
