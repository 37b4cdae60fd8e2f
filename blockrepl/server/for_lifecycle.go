package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, which creates, renames and removes volumes. Does: adds a volume to the
// running server or removes it, and relays steps to peers. Goes to: the server's volume set and its open
// links.

// ErrExists means that the volume name is in use.
var ErrExists = lifecycle.ErrExists

// Lifecycle returns the manager that creates, renames and removes volumes.
func (s *Server) Lifecycle() *lifecycle.Volumes { return s.lifecycle }

// SetServers parses the servers that a request names for a new volume.
func (v *VolumeOptions) SetServers(servers, witnesses, async []string) error {
	if len(servers) == 0 && len(witnesses)+len(async) > 0 {
		return fmt.Errorf("%w: beside a witness or an asynchronous copy, name the servers of the volume", ErrBadRequest)
	}
	for _, part := range []struct {
		to   *[]record.ServerID
		from []string
	}{{&v.Servers, servers}, {&v.Witnesses, witnesses}, {&v.Async, async}} {
		for _, text := range part.from {
			id, err := record.ParseServerID(text)
			if err != nil {
				return fmt.Errorf("%w: %w", ErrBadRequest, err)
			}
			*part.to = append(*part.to, id)
		}
	}
	return nil
}

// CreateVolume creates a volume on a majority of its servers or more, and returns when clients can use it. It chooses the
// servers and the policy if o omits them. force skips the free-space check, and the need for a majority of the cluster. After an error the volume is
// removed again; unreachable servers clean up later.
func (s *Server) CreateVolume(ctx context.Context, o VolumeOptions, force bool) (VolumeOptions, error) {
	for try := 1; ; try++ {
		made, err := s.createVolume(ctx, o, force, false)
		if _, lost := errors.AsType[lostRace](err); !lost || try == placeTries || len(o.Servers) > 0 && !o.Near {
			return made, err
		}
	}
}

// PlanVolume is the dry run of CreateVolume. A later call may choose other servers.
func (s *Server) PlanVolume(ctx context.Context, o VolumeOptions, force bool) (VolumeOptions, error) {
	return s.createVolume(ctx, o, force, true)
}

// createVolume validates and completes o, and creates the volume.
func (s *Server) createVolume(ctx context.Context, o VolumeOptions, force, dryRun bool) (VolumeOptions, error) {
	if !wire.Prefilled(o.UUID) {
		o.UUID = record.VolumeID(draw16(s.opt.Rand))
	}
	s.awaitFirstLinks(ctx)
	if err := s.lifecycle.Available(ctx, o.Name); err != nil {
		return o, err
	}
	some := s.opt.withDefaults([]VolumeOptions{o})[0]
	if len(o.Servers) == 0 {
		some.Servers = []record.ServerID{s.opt.ID}
	}
	if err := some.check(s.known()); err != nil {
		return o, fmt.Errorf("%w: volume %q: %w", ErrBadRequest, o.Name, err)
	}
	placed := len(o.Servers) == 0
	if err := s.place(ctx, &o, s.entryOf(&some), force); err != nil {
		return o, err
	}
	if err := cmp.Or(s.chooseFollow(&o, placed), s.CheckSettings(o.Template.Settings, o.all())); err != nil {
		return o, err
	}
	if o.OnDegraded == 0 {
		o.OnDegraded = policyFor(&o)
	}
	o = s.opt.withDefaults([]VolumeOptions{o})[0]
	e := s.entryOf(&o)
	e.Placement, e.Absent, e.Template = o.Placement, o.Absent, o.Template
	if err := s.lifecycle.Muster(ctx, &e); err != nil {
		return o, err
	}
	o.Servers, o.Absent = e.Servers, e.Absent
	hold, err := s.holdForNew(ctx, &e, dryRun)
	o.Warning = hold.Warning
	if err != nil {
		return o, err
	}
	if dryRun {
		return o, s.lifecycle.CheckCreate(ctx, e, force)
	}
	err = s.lifecycle.Create(ctx, e, force)
	hold.End(ctx, err)
	return o, err
}

// policyFor returns the default on_degraded policy.
func policyFor(o *VolumeOptions) roster.OnDegraded {
	if len(o.Servers)+len(o.Witnesses) >= 3 {
		return roster.Majority
	}
	return roster.Suspend
}

// known returns the set of the cluster's servers.
func (s *Server) known() map[record.ServerID]bool {
	known := map[record.ServerID]bool{s.opt.ID: true}
	for _, id := range s.links.Others() {
		known[id] = true
	}
	return known
}

// lifecycleServer adapts a Server to package lifecycle.
type lifecycleServer struct{ s *Server }

func (h lifecycleServer) Others() []record.ServerID            { return h.s.links.Others() }
func (h lifecycleServer) IsDoor(id record.ServerID) bool       { return h.s.Healer().Profile(id).Door }
func (h lifecycleServer) Linked(id record.ServerID) bool       { return h.s.links.To(id) != nil }
func (h lifecycleServer) DropRecords(id record.VolumeID) error { return h.s.dropRecords(id) }
func (h lifecycleServer) Go(f func(context.Context))           { h.s.background.Go(func() { f(h.s.running) }) }

func (h lifecycleServer) Volume(name string) lifecycle.Volume {
	if v := h.s.Volume(name); v != nil {
		return lifecycleVolume{v}
	}
	return nil
}

func (h lifecycleServer) ByID(id record.VolumeID) lifecycle.Volume {
	if v := h.s.byID(id); v != nil {
		return lifecycleVolume{v}
	}
	return nil
}

func (s *Server) byID(id record.VolumeID) *Volume {
	for _, v := range s.all() {
		if (lifecycleVolume{v}).ID() == id {
			return v
		}
	}
	return nil
}

// Ask relays one step of a command to a peer.
func (h lifecycleServer) Ask(ctx context.Context, to record.ServerID, q *lifecycle.Request) (lifecycle.Answer, error) {
	path := relay.VolumePath(q.Entry.Name, record.VolumeID{}, "part") // the body has the uuid
	a, err := relay.Post[lifecycle.Answer](ctx, h.s.Relay, to, path, q)
	if _, lost := errors.AsType[*relay.NoReplyError](err); lost && q.Passed { // a whole command, not one of its checks
		err = fmt.Errorf("%w: %w; the command may still take effect; to find out: blockrepl volume list", replica.ErrUnknown, err)
	}
	return a, err
}

func (h lifecycleServer) MayAdd(e *datadir.Entry, again bool) error {
	s := h.s
	s.givingWay <- struct{}{} // or the new volume could open an image that is about to be deleted
	<-s.givingWay
	if s.opt.Door {
		return lifecycle.Errorf("%w: server %s is a door, and holds no volumes: choose another, or remove `door = true` from its configuration", replica.ErrRefused, s.opt.ID)
	}
	for _, t := range s.tables.Load().unlisted {
		of := s.lifecycle.TableOf(t.Name)
		if e.Table && t.Name == e.Name && t.Image != datadir.ImageFile(s.opt.DataDir, t.Name) && (of == nil || of.UUID == e.UUID) {
			e.Image = t.Image
		}
	}
	o, err := s.optionsOf(e)
	if err == nil {
		known := s.known()
		for _, o := range s.directory.Table().Servers() { // a roster may still name a retired server
			known[o.ID] = true
		}
		err = o.check(known)
	}
	if err != nil {
		return fmt.Errorf("%w: volume %q: %w", ErrBadRequest, e.Name, err)
	}
	if !slices.Contains(o.all(), s.opt.ID) {
		return lifecycle.Errorf("volume %q: server %s is not one of its servers", o.Name, s.opt.ID)
	}
	if err := s.hasPlace(&o); err != nil {
		return err
	}
	switch {
	case slices.Contains(e.Witnesses, s.opt.ID):
	case s.needsDisk(o.Image):
		if _, err := s.diskSpace(e, 0); err != nil {
			return err
		}
	case !s.opt.Pool.IsZero() && s.lvm.Holds(o.Image):
		if err := s.lvm.CheckPool(); err != nil {
			return err
		}
	}
	for _, u := range s.untabled() {
		if u.Name == e.Name && u.State.UUID != e.UUID {
			return s.lifecycle.ErrUntabled(e.Name)
		}
	}
	if again || filepath.IsAbs(e.Image) || !s.lifecycle.IsThere(o.Image) || h.Had(e.UUID) {
		return nil
	}
	if !s.holdsNothing(o.Image) {
		return fmt.Errorf("the image of %s cannot be made, since there is a file %s; move it away, or name another place with --image", o.Name, o.Image)
	}
	e.Image = filepath.Base(e.Aside(o.Image))
	return nil
}

// holdsNothing reports whether a file has a size but no data. A table that is removed before its volume is
// created leaves such a file.
func (s *Server) holdsNothing(path string) bool {
	img, _, err := s.openImage(image.Options{Path: path})
	if err != nil {
		return false
	}
	defer img.Close() // nothing was written
	return img.Blank()
}

// Had reports whether the journal has the volume, as it does after its table was removed from the
// configuration. A file at the image's path is then that volume's image.
func (h lifecycleServer) Had(id record.VolumeID) bool {
	ids, err := h.s.journal.Volumes()
	return err == nil && slices.Contains(ids, id)
}

// FreeSpace returns the free space for an image. Devices are checked later, when they are opened.
func (h lifecycleServer) FreeSpace(e *datadir.Entry) (free int64, err error) {
	s, path := h.s, e.Path(h.s.opt.DataDir)
	if free, err = s.opt.Files.Free(filepath.Dir(path)); err != nil {
		free = 0 // assume the worst
	}
	if lifecycle.IsDevice(path) || slices.Contains(e.Witnesses, s.opt.ID) {
		return free, nil
	}
	need, err := s.needsSpace(e, path)
	if err != nil {
		return free, err
	}
	if s.needsDisk(path) || s.disks.Linked(path) {
		return s.diskSpace(e, need)
	}
	var booked int64
	if filepath.Dir(path) == s.opt.imageDir() {
		booked = s.book.Sheet(e.UUID).Coming(disks.Data)
	}
	if s.lvm.Holds(path) && !s.opt.Pool.IsZero() {
		return s.poolSpace(need, booked)
	}
	free = max(0, free-booked)
	if err := image.CanHold(path, e.Size); err != nil {
		return free, lifecycle.Errorf("server %s: %w", s.opt.ID, err)
	}
	if missing := min(need, image.SpaceNeedOf(path, e.Size).Left) - free; missing > 0 {
		return free, lifecycle.Errorf("server %s: the file system of image %s lacks %d MiB to take all of it; add --force if it will have space", s.opt.ID, path, missing>>20+1)
	}
	return free, nil
}

func (h lifecycleServer) ImageOf(path string) string {
	for _, v := range h.s.all() {
		if v.opt.Image == path && (!v.witness || v.inDataDir()) { // a witness may become a copy; a device may serve another volume until then
			return v.Name()
		}
	}
	return ""
}

func (h lifecycleServer) Leads() (n int) {
	for _, v := range h.s.all() {
		if e := v.published.epoch.Load(); e != nil && e.Server == h.s.opt.ID {
			n++
		}
	}
	return n
}

func (h lifecycleServer) Start(e *datadir.Entry) error {
	o, err := h.s.optionsOf(e)
	if err != nil {
		return err
	}
	notTaken := h.s.takeDraft(&o) // the volume then starts without it, so that it can be undone
	v, err := newVolume(h.s, o)
	if !h.s.insert(v) {
		v.stop(false)
		return ErrStopped
	}
	return cmp.Or(notTaken, err)
}

// GiveWay stops a volume that has not been created yet, and so has only a name.
func (h lifecycleServer) GiveWay(name string) {
	h.s.givingWay <- struct{}{}
	defer func() { <-h.s.givingWay }()
	v := h.s.Volume(name)
	if v == nil || !(lifecycleVolume{v}).ID().IsZero() {
		return
	}
	h.end(func() *Volume { return v }, func(life lifecycle.Life) {
		if e := (lifecycleVolume{v}).Entry(); life.Blank && e.OwnImage {
			_ = h.s.lifecycle.RemoveImage(v.opt.Image) // on failure an empty image is left behind
		}
	})
}

// insert adds and starts a volume. It does nothing and returns false if the server is stopping.
func (s *Server) insert(v *Volume) (done bool) {
	s.links.Exchange(func() peer.Volume {
		if s.running.Err() != nil {
			return nil
		}
		done = true
		s.set.Store(newVolumeSet(append(slices.Clone(s.all()), v)))
		s.ring.Share(len(s.all()))
		v.start()
		return peerAdapter{v}
	})
	return done
}

func (h lifecycleServer) End(id record.VolumeID, then func(lifecycle.Life)) bool {
	return h.end(func() *Volume { return h.s.byID(id) }, then)
}

func (h lifecycleServer) end(which func() *Volume, then func(lifecycle.Life)) bool {
	s := h.s
	var done chan struct{}
	s.links.Exchange(func() peer.Volume {
		v := which()
		if s.running.Err() != nil || v == nil {
			return nil
		}
		s.set.Store(newVolumeSet(slices.DeleteFunc(slices.Clone(s.all()), func(o *Volume) bool { return o == v })))
		done = make(chan struct{})
		s.background.Go(func() { // Stop waits for it
			defer close(done)
			v.stop(true)
			s.links.Forget(peerAdapter{v})
			status := v.rep.Status(s.opt.Clock()) // its loop has ended
			then(v.life(&status))
		})
		return nil
	})
	if done == nil {
		return false
	}
	<-done
	return true
}

// dropRecords deletes a stopped volume from the journal.
func (s *Server) dropRecords(id record.VolumeID) error {
	if err := datadir.DropRecords(s.journal, id); err != nil {
		return err
	}
	s.data.HighWater.Drop(id)
	return s.data.Sums.Remove(id)
}

// rejoin adds a volume that a peer has announced. One without commits needs further proof, since its creation may
// be being undone, unless a table defines it: such a greeting comes from a witness.
func (s *Server) rejoin(tag uint64, g *wire.Greeting) (comes bool, why string) {
	if g.UUID.IsZero() {
		return false, ""
	}
	self, _ := g.State.Member(s.opt.ID)
	m := lifecycle.Membership{Name: g.State.Name, ID: g.UUID, Members: g.State.MemberIDs(), Role: self.Role, Roster: g.State.Roster, Table: wire.Tag(g.Name) == tag, Joined: true}
	if was := s.lastRoster(g.UUID); was != nil {
		_, member := was.Member(s.opt.ID)
		older := was.Compare(&g.State.Roster) < 0
		m.Joined, m.Missed = older && !member, older && member
	} else if !m.Table {
		m.Newcomer = self.Incarnation == s.data.Identity.Incarnation || self.Incarnation.IsZero() && !self.Votes
	}
	m.Unproven = g.Committed == 0 && !m.Table
	return s.lifecycle.Rejoin(m)
}

// lastRoster returns a volume's roster from the journal, or nil.
func (s *Server) lastRoster(id record.VolumeID) *roster.Roster {
	if !(lifecycleServer{s}).Had(id) {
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

// Invite asks a peer to add this volume so that it can become a member. The peer drops the volume again if it
// does not become one. A witness that is to hold data must be able to open an image.
func (v *Volume) Invite(ctx context.Context, id record.ServerID, role roster.Role) error {
	return v.invite(ctx, id, role, true)
}

func (v *Volume) invite(ctx context.Context, id record.ServerID, role roster.Role, byOperator bool) error {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	e := lifecycleVolume{v}.Entry()
	e.Placement.Tags = status.Config.Tags // they select its disk
	if v.inDataDir() {
		e.Image = "" // after a rename, Image is a path in this server's data directory
	}
	if m, _ := status.Config.Member(id); m.Role == roster.Witness && role != roster.Witness {
		sized := e
		sized.Size = max(status.Size, status.Config.Size)
		if err := v.s.lifecycle.CheckWitness(ctx, sized, id, byOperator); err != nil {
			return err
		}
	}
	return v.s.lifecycle.Invite(ctx, e, &status.Config.Roster, id, role)
}

func (h lifecycleServer) Incarnation(id record.ServerID) record.Incarnation {
	if id == h.s.opt.ID {
		return h.s.data.Identity.Incarnation
	}
	known, _ := h.s.directory.Table().Server(id)
	return cmp.Or(h.s.links.Incarnation(id), known.Incarnation)
}

func (h lifecycleServer) NeedsAllMembers(id record.ServerID) bool {
	l := h.s.links.To(id)
	return l != nil && l.Version() < wire.FoundersSince
}
