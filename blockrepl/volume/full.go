package volume

import (
	"cmp"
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
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// Comes from: package space, which checks each volume's free space. Does: tracks the disks that are full. Goes to: the
// loop, the events and the status.

// spaceAdapter adapts a Volume to package space.
type spaceAdapter struct{ v *Volume }

func (r spaceAdapter) Applied() record.Seq { return r.v.Applier.Applied() }

func (r spaceAdapter) Space(s replica.Space) {
	r.v.host.NoteDisk(r.v, s.Disk)
	r.v.in.post(s)
}

func (r spaceAdapter) Full(p space.Part, err error) {
	text := [...][2]string{space.InJournal: {replica.NoteJournalHasSpace, replica.NoteJournalFull}, space.InImage: {replica.NoteImageHasSpace, replica.NoteImageFull}}[p]
	n := &replica.Note{Text: text[0]}
	if err != nil {
		n = &replica.Note{Text: text[1], Args: []any{"err", err}, Warn: true}
	}
	r.v.PostNote(n)
}

// watchSpace registers the volume with the space watcher. The applier must exist.
func (v *Volume) watchSpace() {
	if v.Image == nil {
		v.FreeSpace = v.host.Space.Add(spaceAdapter{v}, v.Store().Space, nil, "")
		return
	}
	v.FreeSpace = v.host.Space.Add(spaceAdapter{v}, v.Store().Space, v.Image, v.spaceSource())
}

// spaceSource returns the directory or pool from which the image takes its space.
func (v *Volume) spaceSource() string {
	if v.host.Disks.Linked(v.opt.Image) {
		return v.imagePlace()
	}
	return space.DirOf(v.imagePlace())
}

// fullDisks tracks the file systems that have too little free space for client writes.
type fullDisks struct {
	mu sync.Mutex
	by map[string]*fullDisk // by fileSystemOf
}

func (f *fullDisks) isEmpty() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.by) == 0
}

// fullDisk is a file system that has been reported as full (event disk-full), and not yet as having space again (event
// disk-room).
type fullDisk struct {
	path  string                // of the first volume that noticed
	found map[*Volume]wire.Disk // the last check of each volume that has found it full
}

// roomMargin is how much more than its need a disk must have free for the event disk-room, in bytes. An excluded copy
// returns at the same level. Without it, each trim of the journal on a full disk would cause two events.
const roomMargin = 3 * replica.SpaceReserve

// fileSystemOf returns the same key for all directories on one file system, such as the journal's and an
// image's.
func (h *Host) fileSystemOf(dir string) string {
	if _, ok := h.Disks.At(dir); ok {
		return dir // do not stat a managed disk, because it may hang
	}
	id, err := lookAt(h, &h.lastStat, dir, func() (uint64, error) {
		var st unix.Stat_t
		var on unix.Statfs_t
		err := cmp.Or(unix.Stat(dir, &st), unix.Statfs(dir, &on))
		return image.FileSystemID(&st, &on), err
	})
	if err != nil {
		return dir
	}
	return fmt.Sprint("device ", id)
}

// FullDisks returns the local disks that have no free space for client writes, sorted by path.
func (h *Host) FullDisks() (list []wire.Disk) {
	h.full.mu.Lock()
	defer h.full.mu.Unlock()
	for _, f := range h.full.by {
		worst := slices.MinFunc(slices.Collect(maps.Values(f.found)), func(a, b wire.Disk) int { return cmp.Compare(a.Free-a.Need, b.Free-b.Need) })
		if worst.Short() {
			list = append(list, wire.Disk{Free: worst.Free, Need: worst.Need, Path: f.path})
		}
	}
	slices.SortFunc(list, func(a, b wire.Disk) int { return strings.Compare(a.Path, b.Path) })
	return list
}

// NoteDisk records a volume's free-space check, and emits an event when a disk fills up or recovers.
func (h *Host) NoteDisk(v *Volume, d wire.Disk) {
	if !d.Short() && h.full.isEmpty() {
		return
	}
	at := h.fileSystemOf(d.Path) // outside the lock, which the status needs
	h.full.mu.Lock()
	defer h.full.mu.Unlock()
	emit := func(kind client.EventKind, path, text string, args map[string]string) {
		args["path"] = path
		h.Emit(client.StateChange{Kind: kind, Text: text, Warn: kind == client.EventDiskFull, Args: args,
			Fact: h.ID.String() + " disk " + path + "=" + string(kind)})
	}
	for on, f := range h.full.by {
		if _, ok := f.found[v]; ok {
			f.found[v] = d
		}
		maps.DeleteFunc(f.found, func(by *Volume, _ wire.Disk) bool {
			return by == v && (on != at || d.Free >= d.Need+roomMargin) || h.volumesNow().byTag[by.tag] != by // or the volume was removed
		})
		if len(f.found) == 0 {
			delete(h.full.by, on)
			emit(client.EventDiskRoom, f.path, f.path+" has space again", map[string]string{})
		}
	}
	if !d.Short() {
		return
	}
	f := h.full.by[at]
	if f == nil {
		if h.full.by == nil {
			h.full.by = map[string]*fullDisk{}
		}
		f = &fullDisk{path: d.Path, found: map[*Volume]wire.Disk{}}
		h.full.by[at] = f
		emit(client.EventDiskFull, d.Path, fmt.Sprintf("%s has no space: %s are free, and writes need %s", d.Path, units.BytesInText(d.Free), units.BytesInText(d.Need)),
			map[string]string{"free_bytes": strconv.FormatInt(d.Free, 10), "need_bytes": strconv.FormatInt(d.Need, 10)})
	}
	f.found[v] = d
}
