package web

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
)

// warningsMax bounds the warnings about disks on one page.
const warningsMax = 6

// spaceSection is the section "Space" on the front page or on a server's page.
type spaceSection struct {
	Rows         []spaceRow
	Notes        []string
	Warnings     []client.DiskWarning
	MoreWarnings int
}

// spaceRow shows the disk space of the whole cluster, of one tag, or of one disk.
type spaceRow struct {
	Name, Server string // Server is set for a disk
	State        client.DiskState
	client.DiskSpace
	Overcommit float64
	Largest    string
}

// segment is one coloured part of a disk usage bar. Its position and width are percentages.
type segment struct {
	Class, Title string
	X, Width     string
}

// Segments returns the parts of the disk usage bar that stand for used space.
func (r spaceRow) Segments() (list []segment) {
	var x int64
	for _, part := range []struct {
		class string
		bytes int64
	}{{"images", r.ImageBytes}, {"snapshots", r.SnapshotBytes}, {"journals", r.JournalBytes}, {"removed", r.RemovedBytes}, {"other", r.OtherBytes}} {
		if part.bytes > 0 {
			list = append(list, segment{part.class, part.class + ": " + units.Bytes(part.bytes), percent(x, r.SizeBytes), percent(part.bytes, r.SizeBytes)})
		}
		x += part.bytes
	}
	return list
}

// Summary describes the disk usage bar in words.
func (r spaceRow) Summary() string {
	var parts []string
	for _, s := range r.Segments() {
		parts = append(parts, s.Title)
	}
	return strings.Join(append(parts, "free: "+units.Bytes(r.FreeBytes)), ", ")
}

// Used returns the percentage of the row's space that is in use.
func (r spaceRow) Used() int { return capacity.Percent(r.DiskSpace) }

// Ratio formats the bytes promised to volumes as a multiple of the disk size, followed by the overcommit limit if there
// is one.
func (r spaceRow) Ratio() string {
	text := capacity.Times(r.PromisedBytes, r.SizeBytes) + "×"
	if r.Overcommit > 0 {
		text += fmt.Sprintf(" of %g×", r.Overcommit)
	}
	return text
}

// clusterSpace describes the cluster, its tags, and the disks of the given servers.
func clusterSpace(c *client.Capacity, servers []client.ServerStatus) (s spaceSection) {
	if c == nil {
		return s
	}
	s.Rows = []spaceRow{{Name: "Cluster", DiskSpace: c.DiskSpace, Largest: capacity.AtMost(c.LargestBytes)}}
	for _, t := range c.Tags {
		s.Rows = append(s.Rows, spaceRow{Name: "Tag " + t.Tag, DiskSpace: t.DiskSpace, Largest: capacity.AtMost(t.LargestBytes)})
	}
	for i := range servers {
		s.addDisks(&servers[i])
	}
	s.addNote(capacity.UncountedText(c.Uncounted))
	s.addNote(capacity.LossText(c.Loss))
	s.setWarnings(c.Warnings)
	return s
}

func serverSpace(server *client.ServerStatus) (s spaceSection) {
	s.addDisks(server)
	s.setWarnings(capacity.Warnings(server))
	return s
}

func (s *spaceSection) addDisks(server *client.ServerStatus) {
	for _, d := range server.Disks {
		name := server.Server + "/" + d.Name
		s.Rows = append(s.Rows, spaceRow{name, server.Server, d.State, d.DiskSpace, d.Overcommit, capacity.AtMost(d.LargestBytes)})
		if !strings.Contains(server.Reason, d.Reason) { // skip a disk's problem that the top of the page shows already
			s.addNote("server " + server.Server + ": " + d.Reason)
		}
	}
}

func (s *spaceSection) addNote(text string) {
	if text != "" {
		s.Notes = append(s.Notes, strings.ToUpper(text[:1])+text[1:]+".")
	}
}

func (s *spaceSection) setWarnings(list []client.DiskWarning) {
	s.Warnings = list[:min(len(list), warningsMax)]
	s.MoreWarnings = max(0, len(list)-warningsMax)
}

// freeOf formats the free space of a server's disks.
func freeOf(s client.ServerStatus) string {
	if free, known := capacity.Free(&s); known {
		return units.Bytes(free)
	}
	return "–"
}
