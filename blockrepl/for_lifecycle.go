package blockrepl

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/image"
	"github.com/blockrepl/blockrepl/blockrepl/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, which has volumes come and go. Does: puts a volume into this
// running server, or takes one out, and has other servers do their part. Goes to: the server's
// volumes, and the links that stand.

// ErrExists says that there is a volume of that name.
var ErrExists = lifecycle.ErrExists

// RemovedKept is how long a server keeps what it has of a removed volume, counted while it runs.
const RemovedKept = lifecycle.RemovedKept

// Lives are the volumes that come and go by command.
func (s *Server) Lives() *lifecycle.Volumes { return s.lives }

// CreateVolume makes a volume on all its servers, and returns when clients can use it. What o does
// not say is chosen: the servers, and what happens without one of them. Force: although a file
// system lacks space for all of it. After an error nothing is left of the volume, on a server that is
// away after a while.
func (s *Server) CreateVolume(ctx context.Context, o VolumeOptions, force bool) (VolumeOptions, error) {
	o.UUID = record.VolumeID(draw16(s.opt.Rand))
	if err := s.lives.Free(o.Name, record.VolumeID{}); err != nil {
		return o, err
	}
	if at, there := s.lives.Holder(ctx, o.Name, false); there {
		return o, fmt.Errorf("%w: server %v has %s", ErrExists, at, o.Name)
	}
	some := s.opt.filled([]VolumeOptions{o})[0]
	if len(o.Servers) == 0 {
		some.Servers = []record.ServerID{s.opt.ID}
	}
	if err := some.check(s.known()); err != nil {
		return o, fmt.Errorf("%w: volume %q: %w", ErrBadRequest, o.Name, err)
	}
	if len(o.Servers) == 0 {
		var err error
		if o.Servers, err = s.lives.Place(ctx, s.entryOf(&some), force); err != nil {
			return o, err
		}
	}
	if o.OnDegraded == 0 {
		o.OnDegraded = policyFor(&o)
	}
	o = s.opt.filled([]VolumeOptions{o})[0]
	return o, s.lives.Create(ctx, s.entryOf(&o), force)
}

// RenameVolume gives a volume another name, on all its servers or on none. Clients that are attached go
// on, and find it by the old name as well, until they have detached: old has the names that work so.
func (s *Server) RenameVolume(ctx context.Context, name, to string) (old []string, err error) {
	if !client.ValidName(to) {
		return nil, fmt.Errorf("%w: name %q: %w", ErrBadRequest, to, ErrName)
	}
	if err := s.lives.Rename(ctx, name, to); err != nil {
		return nil, err
	}
	if v := s.Volume(to); v != nil {
		old = v.names.Load().also
	}
	return old, nil
}

// policyFor is what a volume does without a server, where nobody has said it.
func policyFor(o *VolumeOptions) roster.OnDegraded {
	if len(o.Servers)+len(o.Witnesses) >= 3 {
		return roster.Majority
	}
	return roster.Suspend
}

// known are the servers of the cluster.
func (s *Server) known() map[record.ServerID]bool {
	known := map[record.ServerID]bool{s.opt.ID: true}
	for _, id := range s.links.Others() {
		known[id] = true
	}
	return known
}

// home is this server as package lifecycle knows it.
type home struct{ s *Server }

func (h home) Others() []record.ServerID            { return h.s.links.Others() }
func (h home) Linked(id record.ServerID) bool       { return h.s.links.To(id) != nil }
func (h home) DropRecords(id record.VolumeID) error { return h.s.dropRecords(id) }
func (h home) Go(f func(context.Context))           { h.s.background.Go(func() { f(h.s.late) }) }

func (h home) Volume(name string) lifecycle.Volume {
	if v := h.s.Volume(name); v != nil {
		return inhabitant{v}
	}
	return nil
}

func (h home) ByID(id record.VolumeID) lifecycle.Volume {
	if v := h.s.byID(id); v != nil {
		return inhabitant{v}
	}
	return nil
}

func (s *Server) byID(id record.VolumeID) *Volume {
	for _, v := range s.all() {
		if (inhabitant{v}).ID() == id {
			return v
		}
	}
	return nil
}

// Ask sends the part by the way of commands that are passed on.
func (h home) Ask(ctx context.Context, to record.ServerID, q *lifecycle.Request) (a lifecycle.Answer, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return a, fmt.Errorf("encode part: %w", err)
	}
	status, answer, err := h.s.Ask(ctx, to, http.MethodPost, "/v1/volumes/"+url.PathEscape(q.Entry.Name)+"/part", body)
	if err != nil {
		return a, err
	}
	if status/100 != 2 {
		e := new(client.CommandError)
		if json.Unmarshal(answer, e) != nil || e.Text == "" {
			return a, fmt.Errorf("server %s answers with status %d; if it runs an older version, upgrade it", to, status)
		}
		if !lifecycle.Names(e.Text, to) {
			e.Text = fmt.Sprintf("server %s: %s", to, e.Text)
		}
		return a, e
	}
	return a, json.Unmarshal(answer, &a)
}

func (h home) MayAdd(e *datadir.Entry, again bool) error {
	s := h.s
	for _, t := range s.tables.Load().unlisted {
		of := s.lives.TableOf(t.Name)
		if e.Table && t.Name == e.Name && t.Image != datadir.ImageFile(s.opt.DataDir, t.Name) && (of == nil || of.UUID == e.UUID) {
			e.Image = t.Image
		}
	}
	o, err := s.optionsOf(e)
	if err == nil {
		err = o.check(s.known())
	}
	if err != nil {
		return fmt.Errorf("%w: volume %q: %w", ErrBadRequest, e.Name, err)
	}
	if !slices.Contains(o.all(), s.opt.ID) {
		return fmt.Errorf("volume %q: server %s is not one of its servers", o.Name, s.opt.ID)
	}
	if err := s.hasPlace(&o); err != nil {
		return err
	}
	for _, u := range s.untabled() {
		if u.Name == e.Name && u.State.UUID != e.UUID {
			return fmt.Errorf("%w: server %s has a volume %s on its disks that no [[volume]] table names any more: put the table back, or type `blockrepl volume remove %[3]s` first", ErrExists, s.opt.ID, e.Name)
		}
	}
	if again || filepath.IsAbs(e.Image) || !s.lives.IsThere(o.Image) || h.Had(e.UUID) {
		return nil
	}
	if !s.holdsNothing(o.Image) {
		return fmt.Errorf("the image of %s cannot be made, since there is a file %s; move it away, or name another place with --image", o.Name, o.Image)
	}
	e.Image = filepath.Base(e.Aside(o.Image))
	return nil
}

// holdsNothing reports whether a file has a size and no data. A table leaves one that is taken out before its volume
// has come into being.
func (s *Server) holdsNothing(path string) bool {
	img, err := s.opt.OpenImage(image.Options{Path: path})
	if err != nil {
		return false
	}
	defer img.Close() // nothing was written
	return img.Blank()
}

// Had is true where the table of the volume was taken out of the configuration. A file in the place of its image
// is that, then.
func (h home) Had(id record.VolumeID) bool {
	ids, err := h.s.journal.Volumes()
	return err == nil && slices.Contains(ids, id)
}

// Room measures no device: that is done when it is opened.
func (h home) Room(e *datadir.Entry) (free int64, err error) {
	s, path := h.s, e.Path(h.s.opt.DataDir)
	if free, err = s.opt.Files.Free(filepath.Dir(path)); err != nil {
		free = 0 // where nobody can tell, none
	}
	if lifecycle.IsDevice(path) || slices.Contains(e.Witnesses, s.opt.ID) {
		return free, nil
	}
	if err := image.CanHold(path, e.Size); err != nil {
		return free, fmt.Errorf("server %s: %w", s.opt.ID, err)
	}
	if missing := image.RoomOf(path, e.Size).Left - free; missing > 0 {
		return free, fmt.Errorf("server %s: the file system of image %s lacks %d MiB to take all of it; add --force if it will have room", s.opt.ID, path, missing>>20+1)
	}
	return free, nil
}

func (h home) ImageOf(path string) string {
	for _, v := range h.s.all() {
		if v.opt.Image == path && !v.witness {
			return v.Name()
		}
	}
	return ""
}

func (h home) Leads() (n int) {
	for _, v := range h.s.all() {
		if e := v.epoch.Load(); e != nil && e.Server == h.s.opt.ID {
			n++
		}
	}
	return n
}

func (h home) Start(e *datadir.Entry) error {
	o, err := h.s.optionsOf(e)
	if err != nil {
		return err
	}
	v, err := newVolume(h.s, o)
	if !h.s.insert(v) {
		v.stop(false)
		return ErrStopped
	}
	return err
}

// GiveWay finds a volume by its name, since it has no uuid.
func (h home) GiveWay(name string) {
	v := h.s.Volume(name)
	if v == nil || !(inhabitant{v}).ID().IsZero() {
		return
	}
	h.end(func() *Volume { return v }, func(life lifecycle.Life) {
		if e := (inhabitant{v}).Entry(); life.Blank && e.OwnImage {
			_ = h.s.opt.Files.Remove(v.opt.Image) // an empty file, which stays aside else
		}
	})
}

// insert has a volume take part. False after the server has begun to stop: then nothing was
// done.
func (s *Server) insert(v *Volume) (done bool) {
	s.links.Exchange(func() peer.Volume {
		if s.late.Err() != nil {
			return nil
		}
		done = true
		s.set.Store(newVolumeSet(append(slices.Clone(s.all()), v)))
		s.ring.Share(len(s.all()))
		v.start()
		return linked{v}
	})
	return done
}

func (h home) End(id record.VolumeID, then func(lifecycle.Life)) bool {
	return h.end(func() *Volume { return h.s.byID(id) }, then)
}

func (h home) end(which func() *Volume, then func(lifecycle.Life)) bool {
	s := h.s
	var done chan struct{}
	s.links.Exchange(func() peer.Volume {
		v := which()
		if s.late.Err() != nil || v == nil {
			return nil
		}
		s.set.Store(newVolumeSet(slices.DeleteFunc(slices.Clone(s.all()), func(o *Volume) bool { return o == v })))
		done = make(chan struct{})
		s.background.Go(func() { // the server's end waits for it
			defer close(done)
			v.stop(true)
			s.links.Forget(linked{v})
			view := v.rep.View(s.opt.Clock()) // its loop has ended
			then(v.life(&view))
		})
		return nil
	})
	if done == nil {
		return false
	}
	<-done
	return true
}

// dropRecords removes what the journal keeps of a volume that has ended.
func (s *Server) dropRecords(id record.VolumeID) error {
	if err := datadir.DropRecords(s.journal, id); err != nil {
		return err
	}
	s.data.Marks.Drop(id)
	return nil
}

// inhabitant is a volume as package lifecycle knows it.
type inhabitant struct{ v *Volume }

func (i inhabitant) Name() string { return i.v.Name() }

func (i inhabitant) ID() record.VolumeID {
	if id := i.v.uuid.Load(); id != nil {
		return *id
	}
	return i.v.opt.UUID
}

func (i inhabitant) Entry() datadir.Entry {
	o := i.v.options()
	o.table = o.table || o.UUID.IsZero()
	if o.UUID = i.ID(); !o.UUID.IsZero() {
		return i.v.s.entryOf(&o)
	}
	o.UUID = record.VolumeID(draw16(i.v.s.opt.Rand)) // it never came into being
	e := i.v.s.entryOf(&o)
	e.OwnImage = i.v.img != nil && i.v.img.Blank()
	return e
}

func (i inhabitant) Life(ctx context.Context) (lifecycle.Life, error) {
	view, err := i.v.ViewSoon(ctx)
	return i.v.life(&view), err
}

func (v *Volume) life(view *replica.View) lifecycle.Life {
	return lifecycle.Life{
		Blank:   view.Blank,
		Born:    !view.Blank && (v.witness || view.Committed > 0),
		Unborn:  view.Committed == 0 && view.Last <= 1, // there is at most the record of its first epoch
		Usable:  !view.Blank && view.Committed > 0 && (view.State == health.Healthy || view.State == health.Degraded),
		Members: view.Config.MemberIDs(), Master: view.Config.Master(),
	}
}

func (i inhabitant) Clients() (names []string) {
	for _, c := range i.v.clients.list() {
		names = append(names, c.info.Identity)
	}
	return names
}

// rejoin adds a volume that others have. One of which nothing is committed may just be taken back, unless a
// table made it: then a witness says so.
func (s *Server) rejoin(tag uint64, g *wire.Greeting) (comes bool, why string) {
	if g.UUID.IsZero() || g.Committed == 0 && wire.Tag(g.Name) != tag {
		return false, ""
	}
	self, _ := g.State.Member(s.opt.ID)
	m := lifecycle.Membership{Name: g.State.Name, ID: g.UUID, Members: g.State.MemberIDs(), Role: self.Role, Table: wire.Tag(g.Name) == tag, Joined: true}
	if was := s.lastRoster(g.UUID); was != nil {
		_, member := was.Member(s.opt.ID)
		m.Joined = !member && was.Compare(&g.State.Roster) < 0
	}
	return s.lives.Rejoin(m)
}

// lastRoster is that of a volume's state as the journal keeps it, nil where it has none.
func (s *Server) lastRoster(id record.VolumeID) *roster.Roster {
	if !(home{s}).Had(id) {
		return nil
	}
	log, err := s.journal.Log(id)
	if err != nil {
		return nil
	}
	hard, ok, err := datadir.LoadHard(log)
	if !ok || err != nil || hard.State.IsZero() {
		return nil
	}
	return &hard.State.Roster
}

// Invite has another server add this volume, so that it can become a member. Unless it does, the volume goes
// from there again.
func (v *Volume) Invite(ctx context.Context, id record.ServerID, role roster.Role) error {
	return v.s.lives.Invite(ctx, inhabitant{v}.Entry(), id, role)
}
