package blockrepl

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
)

// Comes from: volumes whose images could not be opened at the start: the device is busy, as
// by who scans new disks, or is not there yet. Does: tries again, and puts what is opened into
// the place of the volume that says so meanwhile. Goes to: the server's volumes, and the links
// that stand.
//
// A volume that failed later is not tried again: what its journal or image lost by then is
// for a redo, and a failed fsync is final.

// volumeSet is a server's volumes. It is exchanged as a whole.
type volumeSet struct {
	list   []*Volume          // in the order of the options
	byName map[string]*Volume // also by old names that still work
	byTag  map[uint64]*Volume
}

func newVolumeSet(list []*Volume) *volumeSet {
	set := &volumeSet{list: list, byName: map[string]*Volume{}, byTag: map[uint64]*Volume{}}
	for _, v := range list {
		for _, old := range v.names.Load().also {
			set.byName[old] = v
		}
	}
	for _, v := range list { // which count more than old names
		set.byName[v.Name()], set.byTag[v.tag] = v, v
	}
	return set
}

// volumesNow is empty before they were opened.
func (s *Server) volumesNow() *volumeSet {
	if set := s.set.Load(); set != nil {
		return set
	}
	return new(volumeSet)
}

// all gives the volumes of now.
func (s *Server) all() []*Volume { return s.volumesNow().list }

// openLate tries to open v's image until it can or ctx ends. One goroutine a volume: the
// open of a device may hang.
func (s *Server) openLate(ctx context.Context, v *Volume) {
	for wait := lateMin; clock.Sleep(ctx, wait); wait = min(2*wait, lateMax) {
		again, broken := v.reopen()
		if broken != nil {
			why := broken.what + ": " + broken.err.Error()
			v.late.Store(&why)
			continue
		}
		if !s.exchange(ctx, v, again) {
			again.stop(false) // the server stops, or the volume was removed
			return
		}
		again.logr.Info("image could be opened; the volume takes part now", "image", v.opt.Image)
		again.happened(client.StateChange{Kind: client.EventRecovered, Text: "the image could be opened; the volume takes part here again"})
		v.stop(true)
		return
	}
}

// reopen is newVolume for one more try. It says nothing of what the first one has logged.
func (v *Volume) reopen() (*Volume, *failure) {
	again := bareVolume(v.s, v.options())
	again.retried, again.copies = true, v.copies
	saved, broken := again.open(v.s.logs.Load())
	if broken == nil {
		again.assemble(saved)
	}
	return again, broken
}

// exchange puts again into v's place. False after ctx has ended, or v was removed:
// then nothing was done.
func (s *Server) exchange(ctx context.Context, v, again *Volume) (done bool) {
	s.links.Exchange(func() peer.Volume {
		if ctx.Err() != nil || !slices.Contains(s.all(), v) {
			return nil
		}
		done = true
		return s.replace(v, again)
	})
	return done
}

// replace puts again, which begins to run, into v's place. Only links.Exchange calls it.
func (s *Server) replace(v, again *Volume) peer.Volume {
	list := slices.Clone(s.all())
	list[slices.Index(list, v)] = again
	s.set.Store(newVolumeSet(list))
	again.start()
	return linked{again}
}

// endLate keeps volumes from being opened from now on. It does not wait for a device that
// hangs.
func (s *Server) endLate() {
	if s.quitLate == nil {
		return
	}
	s.links.Exchange(func() peer.Volume {
		s.quitLate()
		return nil
	})
}
