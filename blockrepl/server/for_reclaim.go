package server

import (
	"context"
	"net/url"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
)

// Comes from: package reclaim, and the status. Does: offers the former copies, and sums up the space of all
// bookmarks. Each volume's past makes its own offers. Goes to: package lifecycle; the status and the metrics.

// formerCopyWait bounds the check and the deletion of one former copy.
const formerCopyWait = 2 * time.Second

// formerCopies implements reclaim.Source.
type formerCopies struct{ s *Server }

func (f formerCopies) Offers() (list []reclaim.Offer) {
	images, err := space.Below(f.s.opt.imageDir())
	if journal, _ := space.Below(f.s.opt.journalHome()); err != nil || images.ID != journal.ID {
		return nil
	}
	for _, e := range f.s.lifecycle.Removed() {
		if _, thin := lvm.Linked(e.Aside(e.Path(f.s.opt.DataDir))); e.IsFormerCopy() && !thin && !f.s.disks.Linked(f.s.handleOf(&e)) {
			bytes := healHost(f).imageBytes(&e)
			list = append(list, reclaim.Offer{Class: reclaim.Former, Bytes: bytes, Give: func() bool { return f.discard(&e, bytes) }})
		}
	}
	return list
}

// runOnDisks deletes the former copies on each disk that is nearly full, until ctx ends.
func (f formerCopies) runOnDisks(ctx context.Context) {
	for clock.Sleep(ctx, f.s.opt.PeerTimeout/2) {
		if !f.s.disks.Several() {
			continue
		}
		for _, e := range f.s.lifecycle.Removed() {
			if handle := f.s.handleOf(&e); e.IsFormerCopy() && f.s.disks.Linked(handle) {
				d, _ := f.s.disks.Get(f.s.disks.Of(handle))
				if d.State == disks.OK && d.FreeBytes < 2*space.ImageReserve(d.TotalBytes) {
					f.discard(&e, 0) // the journal's disk gains nothing
				}
			}
		}
	}
}

// discard deletes a former copy if every member reports the volume as healthy.
func (f formerCopies) discard(e *datadir.Entry, bytes int64) bool {
	ctx, cancel := context.WithTimeout(f.s.running, formerCopyWait)
	defer cancel()
	now, _ := f.s.directory.Table().Volume(e.UUID)
	for _, id := range now.MemberIDs() {
		st, err := relay.Get[client.Status](ctx, f.s.Relay, id, "/v1/status?volume="+url.QueryEscape(now.Name))
		if v := st.Volume(now.Name); err != nil || v == nil || v.UUID != e.UUID.String() || v.State != client.StateHealthy {
			return false
		}
	}
	if len(now.Members) == 0 || f.s.lifecycle.DiscardFormerCopy(ctx, e.UUID) != nil {
		return false
	}
	f.s.reclaim.Freed(bytes)
	f.s.emit(client.StateChange{Volume: now.Name, Kind: client.EventEvicted, Text: "the former copy on this server is deleted early, to free space"})
	return true
}

// BookmarkSpace sums up the named bookmarks of all volumes. It does not wait for a disk.
func (s *Server) BookmarkSpace() reclaim.Outlook {
	o := reclaim.Outlook{Disk: s.reclaim.Disk()}
	for _, v := range s.all() {
		for _, b := range v.timeline.Bookmarks() {
			o.Add(v.Name(), v.past.BytesOf(b), b.Automatic(), b.Held())
		}
		if log := v.Journal(); log != nil {
			o.Yields += log.Bytes()
		}
	}
	return o
}
