package server

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// spaceAdapter adapts a Volume to package space.
type spaceAdapter struct{ v *Volume }

func (r spaceAdapter) Applied() record.Seq { return r.v.applier.Applied() }

func (r spaceAdapter) Space(s replica.Space) {
	r.v.s.emitDiskState(r.v, s.Disk)
	r.v.in.post(s)
}

func (r spaceAdapter) Full(p space.Part, err error) {
	text := [...][2]string{space.InJournal: {spaceAgain, noSpace}, space.InImage: {imageHasSpace, imageFull}}[p]
	n := &replica.Note{Text: text[0]}
	if err != nil {
		n = &replica.Note{Text: text[1], Args: []any{"err", err}, Warn: true}
	}
	r.v.PostNote(n)
}

// watchSpace registers the volume with the space watcher. The applier must exist.
func (v *Volume) watchSpace() {
	if v.img == nil {
		v.freeSpace = v.s.space.Add(spaceAdapter{v}, nil, "")
		return
	}
	v.freeSpace = v.s.space.Add(spaceAdapter{v}, v.img, v.spaceSource())
}

// spaceSource returns the directory or pool from which the image takes its space.
func (v *Volume) spaceSource() string {
	if v.s.disks.Linked(v.opt.Image) {
		return v.imagePlace()
	}
	return space.DirOf(v.imagePlace())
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
func (s *Server) fileSystemOf(dir string) string {
	if _, ok := s.disks.At(dir); ok {
		return dir // it may hang
	}
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil {
		return dir
	}
	return fmt.Sprint("device ", st.Dev)
}

// FullDisks returns the local disks that have no free space for client writes, sorted by path.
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
	at := s.fileSystemOf(d.Path)
	for on, f := range s.full.by {
		maps.DeleteFunc(f.found, func(by *Volume, _ bool) bool {
			return by == v && (on != at || !d.Short()) || s.volumesNow().byTag[by.tag] != by // it was removed
		})
		if len(f.found) == 0 {
			delete(s.full.by, on)
			emit(client.EventDiskRoom, f.Path, f.Path+" has space again", map[string]string{})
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
		emit(client.EventDiskFull, d.Path, fmt.Sprintf("%s has no space: %s are free, and writes need %s", d.Path, units.BytesInText(d.Free), units.BytesInText(d.Need)),
			map[string]string{"free_bytes": strconv.FormatInt(d.Free, 10), "need_bytes": strconv.FormatInt(d.Need, 10)})
	}
	f.Free, f.Need = d.Free, d.Need
	f.found[v] = true
}
