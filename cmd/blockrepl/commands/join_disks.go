package commands

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Comes from: setup and join, which write a configuration without [[disk]] sections. Does: names the disks of this host, which
// the server would leave unused. Goes to: the operator, who decides whether to add them, because a disk may belong to
// another server or program.

// printDiskSections prints, for each found disk, a [[disk]] section that the operator can paste into the configuration.
func printDiskSections(w io.Writer, found []disks.Candidate, joined *client.JoinReport, configFile string) {
	if len(found) == 0 {
		return
	}
	fmt.Fprintf(w, "\nthis host has disks that the server will not use; it keeps its copies in the data directory unless you give the\ndisks to the server's user, and add their tables to %s:\n", configFile)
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

// formerUse returns a remark that says which server has used the disk before, or "" if none has.
func formerUse(d *disks.Candidate, joined *client.JoinReport) string {
	switch {
	case d.Server == "":
		return ""
	case d.Cluster == joined.Cluster && d.Server == joined.Server:
		return "; this was a disk of this server, and its images will be found again"
	}
	return fmt.Sprintf("; it is a disk of server %q in cluster %q; to take it over with its images: touch %s", d.Server, d.Cluster, units.ShellWord(d.AdoptFile()))
}
