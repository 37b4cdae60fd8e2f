package server

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: the volumes' loops, the free-space checks, startup, shutdown and commands. Does: turns their
// changes into events. Goes to: the event log (package events).

func (s *Server) emit(e client.StateChange) { s.log.Add(e) }

func (v *Volume) emit(e client.StateChange) {
	e.Volume = v.Name()
	v.s.emit(e)
}

// emitChanges emits an event for each change of master, in-sync set or size in a round.
func (v *Volume) emitChanges(e *replica.Effects) {
	var list []client.StateChange
	if st, ok := v.rep.InForce(); ok {
		list = v.story.Leads(st)
	} else {
		for i := range e.Stores {
			if h := e.Stores[i].Hard; h != nil {
				list = append(list, v.story.Heard(h)...)
			}
		}
	}
	for _, change := range list {
		v.emit(change)
	}
	if change, ok := v.story.Sized(v.rep.Size()); ok {
		v.emit(change)
	}
}

func (s *Server) emitStart() {
	e := client.StateChange{Kind: client.EventStarted, Text: "the server started", Args: map[string]string{"version": s.opt.Version}}
	if !s.log.Stopped() {
		e.Warn, e.Text = true, "the server started; before, it had not stopped in order"
	}
	s.emit(e)
}

// emitLifecycle emits the removal, restoration or renaming of a volume. heard is set if a peer reported it.
func (s *Server) emitLifecycle(was, e *datadir.Entry, heard bool) {
	kind, text := client.EventRestored, "the volume was restored"
	var args map[string]string
	switch {
	case e.IsRemoved():
		kind, text = client.EventRemoved, "the volume was removed"
	case !was.IsRemoved():
		kind, text, args = client.EventRenamed, was.Name+" is called "+e.Name+" now", map[string]string{"from": was.Name, "to": e.Name}
	}
	change := fmt.Sprintf("%012d", e.Change)
	s.emit(client.StateChange{Volume: e.Name, Kind: kind, Text: text, Args: args, Heard: heard, Order: change, Fact: e.UUID.String() + " there=" + change})
}

// fullDisks tracks the file systems that have too little free space for client writes.
type fullDisks struct {
	mu sync.Mutex
	by map[string]*fullDisk // by fileSystemOf
}

// fullDisk is a full file system, under the path of the first volume that noticed.
type fullDisk struct {
	wire.Disk
	found map[*Volume]bool // the volumes whose last check found it full
}

// fileSystemOf returns the same key for all directories on one file system, such as the journal's and an
// image's.
func fileSystemOf(dir string) string {
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil {
		return dir
	}
	return fmt.Sprint("device ", st.Dev)
}

// FullDisks returns the local disks that have no room for client writes, sorted by path.
func (s *Server) FullDisks() (list []wire.Disk) {
	s.full.mu.Lock()
	defer s.full.mu.Unlock()
	for _, f := range s.full.by {
		list = append(list, f.Disk)
	}
	slices.SortFunc(list, func(a, b wire.Disk) int { return strings.Compare(a.Path, b.Path) })
	return list
}

// emitDiskState records a volume's free-space check, and emits an event when a disk fills up or recovers.
func (s *Server) emitDiskState(v *Volume, d wire.Disk) {
	s.full.mu.Lock()
	defer s.full.mu.Unlock()
	if !d.Short() && len(s.full.by) == 0 {
		return
	}
	emit := func(kind client.EventKind, path, text string, args map[string]string) {
		args["path"] = path
		s.emit(client.StateChange{Kind: kind, Text: text, Warn: kind == client.EventDiskFull, Args: args,
			Fact: s.opt.ID.String() + " disk " + path + "=" + string(kind)})
	}
	at := fileSystemOf(d.Path)
	for on, f := range s.full.by {
		maps.DeleteFunc(f.found, func(by *Volume, _ bool) bool {
			return by == v && (on != at || !d.Short()) || s.volumesNow().byTag[by.tag] != by // it was removed
		})
		if len(f.found) == 0 {
			delete(s.full.by, on)
			emit(client.EventDiskRoom, f.Path, f.Path+" has room again", map[string]string{})
		}
	}
	if !d.Short() {
		return
	}
	f := s.full.by[at]
	if f == nil {
		if s.full.by == nil {
			s.full.by = map[string]*fullDisk{}
		}
		f = &fullDisk{Disk: d, found: map[*Volume]bool{}}
		s.full.by[at] = f
		emit(client.EventDiskFull, d.Path, fmt.Sprintf("%s has no room: %s are free, and writes need %s", d.Path, units.BytesInText(d.Free), units.BytesInText(d.Need)),
			map[string]string{"free_bytes": strconv.FormatInt(d.Free, 10), "need_bytes": strconv.FormatInt(d.Need, 10)})
	}
	f.Free, f.Need = d.Free, d.Need
	f.found[v] = true
}
