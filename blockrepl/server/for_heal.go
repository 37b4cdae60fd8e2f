package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package heal, and the creation of a volume. Does: adapts the server and its volumes to that
// package, and places new volumes. Goes to: the volumes' loops, the links, package lifecycle.

// NoHealing as VolumeOptions.Placement.HealAfter turns healing off, where zero selects the default.
const NoHealing time.Duration = -1

// Healer returns the server's part in healing. The server must have been started.
func (s *Server) Healer() *heal.Healer { return s.healer }

func (s *Server) newHealer() *heal.Healer {
	o := &s.opt
	return heal.New(heal.Options{
		ID: o.ID, Door: o.Door, Host: healHost{s}, Storage: healStorage{s}, Book: s.book, Data: o.DataDir, Files: o.Files, PeerTimeout: o.PeerTimeout, Rand: o.Rand, Logger: o.Logger,
		Redundant: s.lifecycle.Redundant,
		Disks:     []string{o.journalHome(), o.imageDir()},
		Clock:     func() time.Duration { return time.Duration(o.Clock()) },
	}, o.Fleet)
}

// place chooses the servers of a new volume if o names none, and then enables healing by default.
func (s *Server) place(ctx context.Context, o *VolumeOptions, e datadir.Entry, force bool) error {
	byDefault := o.Placement.HealAfter == 0
	o.Placement.HealAfter = max(0, o.Placement.HealAfter)
	if len(o.Servers) > 0 && !o.Near {
		return s.CheckPlacement(o.Placement, o.all())
	}
	servers := s.healer.Survey(ctx)
	iops, bandwidth := o.Template.Settings.Limits()
	for i := range servers {
		// A server before 0.2.0 can still receive a plain volume. Its load is unknown, so it ranks last.
		if servers[i].Unfit == heal.MuteOld && o.Placement == (roster.Placement{}) && iops+bandwidth == 0 {
			servers[i].Unfit = ""
		}
	}
	e.Placement, e.Template = o.Placement, o.Template
	var err error
	if rng := rand.New(rand.NewPCG(s.opt.Rand(), 0)); o.Near {
		err = s.lifecycle.PlaceNear(ctx, &e, force, servers, rng)
	} else {
		err = s.lifecycle.Place(ctx, &e, o.Copies, force, servers, rng)
	}
	if err != nil {
		return err
	}
	o.Servers, o.Witnesses = e.Servers, e.Witnesses
	if byDefault && !filepath.IsAbs(o.Image) && s.CheckPlacement(roster.Placement{HealAfter: heal.DefaultAfter}, o.all()) == nil {
		o.Placement.HealAfter = heal.DefaultAfter
	}
	return nil
}

// CheckPlacement returns an error if one of the members could not keep the options p.
func (s *Server) CheckPlacement(p roster.Placement, members []record.ServerID) error {
	for _, id := range members {
		if l := s.links.To(id); l != nil && l.Version() < wire.HealingSince && p != (roster.Placement{}) {
			return fmt.Errorf("%w: server %s runs an older version, which has no heal_after, tags or apart; upgrade it first", replica.ErrRefused, id)
		}
	}
	return nil
}

// chooseFollow enters o.Follow or its default in the settings of a new volume. A member of 0.2.0 turns the
// default off, as well as the setting that a clone inherits.
func (s *Server) chooseFollow(o *VolumeOptions, placed bool) error {
	follow := cmp.Or(o.Follow, o.Template.Settings.Follow())
	if placed && o.Follow == "" && follow == roster.FollowOff {
		follow = roster.FollowMaster
	}
	if err := s.CheckFollow(follow, o.all()); err != nil && o.Follow != "" {
		return err
	} else if err != nil {
		follow = roster.FollowOff
	}
	o.Template.Settings = o.Template.Settings.With(roster.KeyFollow, follow.Stored()).Apply("")
	return nil
}

// CheckFollow returns an error if one of the members could not follow the writer.
func (s *Server) CheckFollow(follow roster.Follow, members []record.ServerID) error {
	for _, id := range members {
		if l := s.links.To(id); l != nil && l.Version() < wire.SettingsSince && follow != roster.FollowOff {
			return fmt.Errorf("%w: server %s runs an older version, which has no follow; upgrade it first", replica.ErrRefused, id)
		}
	}
	return nil
}

// CheckSettings returns an error if one of the members could not keep the settings. Follow is exempt, because most
// volumes have it, and such a member merely does not follow.
func (s *Server) CheckSettings(settings roster.Settings, members []record.ServerID) error {
	settings = settings.Apply(roster.KeyFollow + "=")
	for _, id := range members {
		if l := s.links.To(id); l != nil && l.Version() < wire.SettingsSince && settings.Chosen() != "" {
			return fmt.Errorf("%w: server %s runs an older version, which has no scrub_every, snapshots, iops or bandwidth; upgrade it first", replica.ErrRefused, id)
		}
	}
	return nil
}

// healHost implements heal.Host.
type healHost struct{ s *Server }

func (h healHost) Event(e client.StateChange) { h.s.log.Add(e) }

func (h healHost) Entry(id record.VolumeID) (datadir.Entry, bool) { return h.s.lifecycle.Entry(id) }

func (h healHost) Unserved() (names []string) {
	for _, u := range append(h.s.Unserved(), h.s.untabled()...) {
		names = append(names, u.Name)
	}
	return names
}

func (h healHost) Links() map[record.ServerID]heal.LinkState {
	others := h.s.links.Others()
	links := make(map[record.ServerID]heal.LinkState, len(others))
	for _, id := range others {
		switch l := h.s.links.To(id); {
		case l == nil:
			links[id] = heal.LinkState{}
		case l.Version() < wire.HealingSince:
			links[id] = heal.LinkState{Session: l.Session(), Mute: heal.MuteOld}
		case !l.Private():
			links[id] = heal.LinkState{Session: l.Session(), Mute: heal.MutePlain}
		default:
			links[id] = heal.LinkState{Session: l.Session()}
		}
	}
	return links
}

func (h healHost) Ask(ctx context.Context, to record.ServerID, q heal.Request) (heal.Reply, error) {
	return relay.Post[heal.Reply](ctx, h.s.Relay, to, heal.Path, q)
}

func (h healHost) Promote(ctx context.Context, to record.ServerID, name string, id record.VolumeID) (client.PromoteReport, error) {
	q := client.PromoteRequest{Automatic: true}
	return relay.Post[client.PromoteReport](ctx, h.s.Relay, to, relay.VolumePath(name, id, q.Route()), q)
}

func (h healHost) Volumes() (list []heal.Volume) {
	for _, v := range h.s.all() {
		list = append(list, healVolume{v})
	}
	return list
}

func (h healHost) Load(volume record.VolumeID) (load placement.Load, unfit string) {
	s := h.s
	dir := s.opt.imageDir()
	free, err := s.opt.Files.Free(dir)
	if err != nil {
		return load, "unreadable disk"
	}
	if !s.opt.Pool.IsZero() && !s.disks.Several() {
		imageFree, _, err := s.lvm.Space(s.opt.Pool)
		if err != nil {
			unfit = "unusable thin pool"
		}
		free = min(free, imageFree)
	}
	load.Disks = s.book.Sheet(volume).Disks()
	for _, d := range load.Disks { // a master of 0.2.0 sees the disk with the most space
		if len(load.Disks) == 1 && d.Name == disks.Data || d.Unfit == "" && !d.Draining && d.FreeBytes >= load.FreeBytes {
			load.TotalBytes, load.FreeBytes, load.SizeBytes = d.TotalBytes, d.FreeBytes, d.SizeBytes
		}
	}
	for _, v := range s.all() {
		load.Volumes++
		if (healVolume{v}).Leads() {
			load.Masters++
		}
	}
	switch {
	case load.Volumes >= datadir.VolumesMax:
		unfit = "too many volumes"
	case slices.ContainsFunc(s.FullDisks(), func(d wire.Disk) bool {
		_, separate := s.disks.At(d.Path) // then only that disk is unfit
		return !separate && free < d.Need || h.journalIsFull(d)
	}):
		unfit, load.Full = "full disk", true
	}
	if !volume.IsZero() {
		if load.Full {
			volume = record.VolumeID{} // reusing its former copy is no way out
		}
		load.Kept = h.largestKept(volume)
	}
	return load, unfit
}

// journalIsFull reports whether d is the journal's disk and still full. Only running volumes update d, and all of
// them may have moved away since.
func (h healHost) journalIsFull(d wire.Disk) bool {
	if d.Path != h.s.opt.journalHome() {
		return false
	}
	free, err := h.s.opt.Files.Free(d.Path)
	return err != nil || free < d.Need
}

// formerCopy returns the bytes of an image of the volume that this server still has.
func (h healHost) formerCopy(id record.VolumeID) int64 {
	e, ok := h.s.lifecycle.Entry(id)
	if !ok {
		return 0
	}
	return h.imageBytes(&e)
}

// largestKept names the former copy or removed volume that takes the most space, apart from the given volume's.
func (h healHost) largestKept(except record.VolumeID) (name string) {
	var most int64
	for _, e := range h.s.lifecycle.Removed() {
		if bytes := h.imageBytes(&e); bytes > most && e.UUID != except {
			name, most = e.Aside(e.Name), bytes
		}
	}
	return name
}

// imageBytes returns the space that deleting an image in the data directory would free.
func (h healHost) imageBytes(e *datadir.Entry) int64 {
	own, _ := h.s.imageUse(e)
	return own
}

func (h healHost) Go(f func(context.Context)) { h.s.Go(f) }

// healStorage implements heal.Storage.
type healStorage struct{ s *Server }

func (h healStorage) Draining() []string               { return h.s.disks.Draining() }
func (h healStorage) Tags() []string                   { return h.s.disks.Tags() }
func (h healStorage) Drain(disk string, on bool) error { return h.s.disks.SetDraining(disk, on) }

func (h healStorage) Images() []heal.Image { return slices.Collect(maps.Values(h.byHandle())) }

func (h healStorage) byHandle() map[string]heal.Image {
	s, images := h.s, map[string]heal.Image{}
	for _, v := range s.all() {
		if id := (healVolume{v}).ID(); !v.witness && !id.IsZero() && v.inDataDir() {
			images[v.opt.Image] = heal.Image{ID: id, Name: v.Name(), Disk: s.disks.Of(v.opt.Image)}
		}
	}
	for _, e := range s.lifecycle.Removed() {
		if handle := s.lifecycle.KeptImage(&e); handle != "" {
			images[handle] = heal.Image{ID: e.UUID, Name: e.Name, Disk: s.disks.Of(handle), Kept: &client.KeptVolume{Name: e.Aside(e.Name), UUID: e.UUID.String(),
				SizeBytes: e.Size, KeptSeconds: int64(e.Left.Seconds()), Copy: e.IsFormerCopy(), Keepers: client.KeptOn(s.opt.ID.String())}}
		}
	}
	return images
}

func (h healStorage) Strays(disk string) (names []string) {
	known := h.byHandle()
	for _, handle := range h.s.disks.Handles(disk) {
		if _, ok := known[handle]; !ok && !disks.IsSpare(handle) {
			names = append(names, h.s.nameOfImage(handle))
		}
	}
	return names
}

func (h healStorage) Prepare(_ context.Context, volume record.VolumeID, disk string) (relocate.Target, error) {
	s, v := h.s, h.s.byID(volume)
	if v == nil || v.img == nil {
		return nil, ErrStopped
	}
	// The id keeps it apart from that of a removed namesake, which a hung disk may hold up.
	t := &spareImage{v: v, disk: disk, handle: disks.Spare(fmt.Sprintf("%s.%.8s", v.opt.Image, volume))}
	o := image.Options{Path: t.handle, Size: v.img.Size(), Create: true}
	if !s.opt.WriteTwice {
		o.ReflinkFrom = s.opt.recordsDir()
	}
	err := s.lifecycle.RemoveImage(t.handle)
	if err == nil {
		err = s.disks.Place(t.handle, disk)
	}
	if err == nil {
		t.img, t.pool, err = s.openImage(o)
	}
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// spareImage implements relocate.Target.
type spareImage struct {
	v            *Volume
	handle, disk string
	img          *image.Image
	pool         lvm.Name
	switched     bool
}

func (t *spareImage) Images() (from, to *image.Image) { return t.v.img, t.img }
func (t *spareImage) CheckSpace() error               { return draftServer{t.v.s}.CheckSpace(t.img) }

// Commit cannot race with a removal, which closes the image before it renames the handle.
func (t *spareImage) Commit() (moved bool, err error) {
	set, handle := t.v.s.disks, t.v.opt.Image
	err = set.Switch(handle, t.handle)
	t.switched = err == nil
	return set.Of(handle) == t.disk, err
}

func (t *spareImage) Close() {
	v := t.v
	if t.switched {
		v.usePool(t.pool)
		v.freeSpace.Moved(v.spaceSource())
		defer v.s.disks.Sweep() // a logical volume cannot be deleted while it is open
	}
	if t.img != nil {
		_ = t.img.Close() // its content is no longer needed
	}
	if err := v.s.lifecycle.RemoveImage(t.handle); err != nil {
		v.logr.Warn("the image of an unfinished move cannot be deleted; the next start tries again", "err", err)
	}
}

// healVolume implements heal.Volume.
type healVolume struct{ *Volume }

func (v healVolume) ID() record.VolumeID { return lifecycleVolume{v.Volume}.ID() }

func (v healVolume) Leads() bool {
	e := v.published.epoch.Load()
	return e != nil && e.Server == v.s.opt.ID
}

func (v healVolume) MoveWaits() (why, next string) { return v.travels.MoveWaits() }

// DataBytes returns the full size if the allocation is unknown.
func (v healVolume) DataBytes() int64 {
	if bytes, ok := v.allocated(); ok {
		return bytes
	}
	size := v.Size()
	if need := image.SpaceNeedOf(v.opt.Image, size); need.Total > 0 && v.Pinned() == "" {
		return max(0, size-need.Left)
	}
	return size
}

func (v healVolume) UnreadableFor() record.ServerID { return v.unreadable().Stuck }

// Pinned reports an image that the operator chose. On another host, that path may hold other data.
func (v healVolume) Pinned() string {
	if !v.inDataDir() {
		return "its image " + v.opt.Image + " lies outside the data directory"
	}
	return ""
}

func (v *Volume) inDataDir() bool {
	return filepath.Dir(v.opt.Image) == v.s.opt.imageDir()
}

func (v healVolume) Invite(ctx context.Context, id record.ServerID, role roster.Role) error {
	return v.invite(ctx, id, role, false)
}

func (v healVolume) Move(ctx context.Context, m replica.Move) error {
	if to := m.Start.To; !to.IsZero() {
		release, err := v.s.directory.Admit(v.UUID(), to)
		if err != nil {
			return err
		}
		defer release()
	}
	_, err := v.ask(ctx, func(id uint64) replica.Event {
		m.ID = id
		return m
	})
	return err
}

func (v healVolume) Evict(ctx context.Context) error {
	if err := v.travels.MayLeave(ctx); err != nil {
		return err
	}
	return v.s.lifecycle.Evict(ctx, lifecycleVolume{v.Volume})
}
