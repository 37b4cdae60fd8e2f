package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// Comes from: the packages that manage free space: space watches it, overcommit promises it, and reclaim frees it.
// Does: shows them the disks, the volumes and the former copies. Goes to: the loop, package lifecycle and the status.

// spaceAdapter adapts a Volume to package space.
type spaceAdapter struct{ v *Volume }

func (r spaceAdapter) Applied() record.Seq { return r.v.applier.Applied() }

func (r spaceAdapter) Space(s replica.Space) {
	r.v.s.emitDiskState(r.v, s.Disk)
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

// fullDisk is a file system between the events disk-full and disk-room.
type fullDisk struct {
	path  string                // of the first volume that noticed
	found map[*Volume]wire.Disk // the last check of each volume that has found it full
}

// roomMargin is how much more than its need a disk must have free for the event disk-room, in bytes. An excluded copy
// returns at the same level. Without it, each trim of the journal on a full disk would cause two events.
const roomMargin = 3 * replica.SpaceReserve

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
		worst := slices.MinFunc(slices.Collect(maps.Values(f.found)), func(a, b wire.Disk) int { return cmp.Compare(a.Free-a.Need, b.Free-b.Need) })
		if worst.Short() {
			list = append(list, wire.Disk{Free: worst.Free, Need: worst.Need, Path: f.path})
		}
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
		if _, ok := f.found[v]; ok {
			f.found[v] = d
		}
		maps.DeleteFunc(f.found, func(by *Volume, _ wire.Disk) bool {
			return by == v && (on != at || d.Free >= d.Need+roomMargin) || s.volumesNow().byTag[by.tag] != by // it was removed
		})
		if len(f.found) == 0 {
			delete(s.full.by, on)
			emit(client.EventDiskRoom, f.path, f.path+" has space again", map[string]string{})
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
		f = &fullDisk{path: d.Path, found: map[*Volume]wire.Disk{}}
		s.full.by[at] = f
		emit(client.EventDiskFull, d.Path, fmt.Sprintf("%s has no space: %s are free, and writes need %s", d.Path, units.BytesInText(d.Free), units.BytesInText(d.Need)),
			map[string]string{"free_bytes": strconv.FormatInt(d.Free, 10), "need_bytes": strconv.FormatInt(d.Need, 10)})
	}
	f.found[v] = d
}

// placeTries bounds how often the servers of a new volume are chosen, while other commands take their space.
const placeTries = 4

// lostRace is a refusal of a server that had the space a moment ago.
type lostRace struct{ error }

func (e lostRace) Unwrap() error { return e.error }

func (s *Server) newGuard() *overcommit.Guard {
	g := &overcommit.Guard{ID: s.opt.ID, Server: guardServer{s}, Book: s.book, Timeout: 2 * s.opt.PeerTimeout}
	relay.Route(s.Relay, overcommit.Path, g.Serve)
	return g
}

// guardServer implements overcommit.Server.
type guardServer struct{ *Server }

func (s guardServer) Claim(p *overcommit.Promise) (c book.Claim, needsDisk bool) {
	v := s.byID(p.Volume)
	c = s.claimOf(p.Volume, p.SizeBytes, strings.Join(p.Tags, ","), p.Source)
	if v != nil {
		c.On = v.copy().Disk
	} else if e, kept := s.lifecycle.Entry(p.Volume); kept && e.IsRemoved() { // its image comes back where it is
		c.On = s.diskOf(s.handleOf(&e))
	}
	return c, !s.opt.Door && (v == nil || v.inDataDir())
}

// overcommitOf returns the limit of a disk.
func (s *Server) overcommitOf(d *disks.Disk) float64 {
	switch {
	case d.Overcommit != nil:
		return *d.Overcommit
	case s.healer == nil:
		return s.opt.Fleet.Overcommit
	}
	return s.healer.Overcommit()
}

func (s guardServer) Ask(ctx context.Context, to record.ServerID, q *overcommit.Request) (overcommit.Answer, error) {
	return relay.Post[overcommit.Answer](ctx, s.Relay, to, overcommit.Path, q)
}

// promiseOf returns the promise to a new volume, or false if it needs none: the operator has chosen its image, or it is
// a clone that takes over the promise to its partial volume.
func promiseOf(e *datadir.Entry) (p overcommit.Promise, needed bool) {
	p = overcommit.Promise{Volume: e.UUID, SizeBytes: e.Size, Tags: placement.Split(e.Placement.Tags), Source: e.Template.Source}
	return p, !filepath.IsAbs(e.Image) && !wire.Prefilled(e.UUID)
}

// admitNew is lifecycle.Options.Admit.
func (s *Server) admitNew(ctx context.Context, e *datadir.Entry) error {
	if p, needed := promiseOf(e); needed && !slices.Contains(e.Witnesses, s.opt.ID) {
		if err := s.guard.Check(ctx, p); err != nil {
			return lifecycle.Errorf("%w", err)
		}
	}
	return nil
}

func (s *Server) holdForNew(ctx context.Context, e *datadir.Entry, dryRun bool) (h overcommit.Hold, err error) {
	if p, needed := promiseOf(e); needed {
		absent := func(id record.ServerID) bool { return slices.Contains(roster.IDs(e.Absent), id) }
		if h, err = s.guard.Hold(ctx, p, slices.DeleteFunc(slices.Concat(e.Servers, e.Async), absent), dryRun); err != nil {
			err = lostRace{err}
		}
	}
	return h, err
}

// HoldForRestore holds the space of the removed volume of that name, if there is one.
func (s *Server) HoldForRestore(ctx context.Context, name string) (overcommit.Hold, error) {
	d, _ := s.lifecycle.Restorable(name)
	var copies []record.ServerID
	if e, _ := s.lifecycle.Entry(d.ID); !filepath.IsAbs(e.Image) {
		for _, m := range d.Members {
			if m.Role != roster.Witness {
				copies = append(copies, m.ID)
			}
		}
	}
	return s.guard.Hold(ctx, overcommit.Promise{Volume: d.ID, SizeBytes: d.Size}, copies, false)
}

// HoldForSize holds the space for the volume to grow on the given servers.
func (v *Volume) HoldForSize(ctx context.Context, size int64, at []record.ServerID, dryRun bool) (overcommit.Hold, error) {
	r := lifecycleVolume{v}.Standing().Roster
	at = slices.DeleteFunc(at, func(id record.ServerID) bool { m, _ := r.Member(id); return m.Role == roster.Witness })
	return v.s.guard.Hold(ctx, overcommit.Promise{Volume: v.UUID(), SizeBytes: size}, at, dryRun)
}

// HoldForMember holds the space for a server to take a role in the volume.
func (v *Volume) HoldForMember(ctx context.Context, id record.ServerID, role roster.Role, dryRun bool) (overcommit.Hold, error) {
	r := lifecycleVolume{v}.Standing().Roster
	if m, member := r.Member(id); role == roster.Witness || member && m.Role != roster.Witness || !v.inDataDir() && !(lifecycleVolume{v}).Entry().Table {
		return overcommit.Hold{}, nil
	}
	d, _ := v.s.directory.Table().Volume(v.UUID()) // a witness does not know the size
	p := overcommit.Promise{Volume: v.UUID(), SizeBytes: max(v.Size(), v.opt.Size, d.Size), Tags: placement.Split(r.Placement.Tags), DataBytes: 1}
	if v.img != nil && v.published.consistent.Load() { // otherwise the new member asks the master later
		p.DataBytes = max(1, healVolume{v}.DataBytes())
	}
	return v.s.guard.Hold(ctx, p, []record.ServerID{id}, dryRun)
}

// formerCopyWait bounds the check and the deletion of one former copy.
const formerCopyWait = 2 * time.Second

// formerCopies implements reclaim.Source.
type formerCopies struct{ s *Server }

func (f formerCopies) Offers() []reclaim.Offer {
	images, err := space.Below(f.s.opt.imageDir())
	if journal, _ := space.Below(f.s.opt.journalHome()); err != nil || images.ID != journal.ID {
		return nil
	}
	return f.offers(slices.DeleteFunc(slices.Clone(f.s.lifecycle.Removed()), func(e datadir.Entry) bool {
		_, thin := lvm.Linked(e.Aside(e.Path(f.s.opt.DataDir)))
		return !e.IsFormerCopy() || thin || f.s.disks.Linked(f.s.handleOf(&e))
	}), f.s.reclaim.Freed)
}

// offers returns the offers for former copies on one disk. freed receives the bytes of each that is deleted.
func (f formerCopies) offers(copies []datadir.Entry, freed func(bytes int64)) []reclaim.Offer {
	var images []reclaim.Image
	for _, e := range copies {
		own, shared := f.s.imageUse(&e)
		images = append(images, reclaim.Image{Own: own, Shared: shared, Delete: func() bool {
			deleted := f.discard(&e)
			if deleted {
				freed(own)
			}
			return deleted
		}})
	}
	return reclaim.FormerOffers(images)
}

// runOnDisks deletes the former copies on each disk that is nearly full, until ctx ends.
func (f formerCopies) runOnDisks(ctx context.Context) {
	for clock.Sleep(ctx, f.s.opt.PeerTimeout/2) {
		if !f.s.disks.Several() {
			continue
		}
		byDisk := map[string][]datadir.Entry{}
		for _, e := range f.s.lifecycle.Removed() {
			if handle := f.s.handleOf(&e); e.IsFormerCopy() && f.s.disks.Linked(handle) {
				name := f.s.disks.Of(handle)
				byDisk[name] = append(byDisk[name], e)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(byDisk)) {
			for _, o := range f.offersOn(name, byDisk[name]) {
				if f.nearlyFull(name) {
					o.Give()
				}
			}
		}
	}
}

func (f formerCopies) offersOn(disk string, copies []datadir.Entry) []reclaim.Offer {
	if !f.nearlyFull(disk) {
		return nil
	}
	return f.offers(copies, func(int64) {}) // the journal's disk gains nothing
}

func (f formerCopies) nearlyFull(disk string) bool {
	d, _ := f.s.disks.Get(disk)
	return d.State == disks.OK && d.FreeBytes < 2*space.ImageReserve(d.TotalBytes)
}

// discard deletes a former copy, unless its volume may need it.
func (f formerCopies) discard(e *datadir.Entry) bool {
	ctx, cancel := context.WithTimeout(f.s.running, formerCopyWait)
	defer cancel()
	now, _ := f.s.directory.Table().Volume(e.UUID)
	if f.s.lifecycle.DiscardFormerCopy(ctx, e.UUID) != nil {
		return false
	}
	f.s.emit(client.StateChange{Volume: cmp.Or(now.Name, e.Name), Kind: client.EventEvicted, Text: "the former copy on this server is deleted early, to free space"})
	return true
}

// SnapshotSpace sums up the named snapshots of all volumes. It does not wait for a disk.
func (s *Server) SnapshotSpace() reclaim.Outlook {
	o := reclaim.Outlook{Disk: s.reclaim.Disk()}
	for _, v := range s.all() {
		for _, b := range v.timeline.Snapshots() {
			o.Add(v.Name(), v.past.BytesOf(b), b.Automatic(), b.Held())
		}
		if log := v.Journal(); log != nil {
			o.Yields += log.Bytes()
		}
	}
	return o
}
