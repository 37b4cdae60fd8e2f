package server

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
)

// Comes from: volumes whose image could not be opened at startup, because the device was busy or absent.
// Does: retries, and replaces the failed volume on success. Goes to: the server's volume set and its open
// links.
//
// A volume that fails later is not retried: it needs a redo, and a failed fsync is final.

// volumeSet is an immutable set of a server's volumes.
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
	for _, v := range list { // current names take precedence
		set.byName[v.Name()], set.byTag[v.tag] = v, v
	}
	return set
}

// volumesNow returns the current set, which is empty before Start.
func (s *Server) volumesNow() *volumeSet {
	if set := s.set.Load(); set != nil {
		return set
	}
	return new(volumeSet)
}

// all returns the current volumes.
func (s *Server) all() []*Volume { return s.volumesNow().list }

// retryOpen retries opening v's image until it succeeds or ctx ends. Each volume has its own goroutine,
// because opening a device may hang.
func (s *Server) retryOpen(ctx context.Context, v *Volume) {
	for wait := reopenMin; clock.Sleep(ctx, wait); wait = min(2*wait, reopenMax) {
		again, broken := v.reopen()
		if broken != nil {
			why := broken.what + ": " + broken.err.Error()
			v.openErr.Store(&why)
			continue
		}
		if !s.exchange(ctx, v, again) {
			again.stop(false) // the server stops, or the volume was removed
			return
		}
		again.logr.Info("image could be opened; the volume takes part now", "image", v.opt.Image)
		again.emit(client.StateChange{Kind: client.EventRecovered, Text: "the image could be opened; the volume takes part here again"})
		v.stop(true)
		return
	}
}

// reopen is like newVolume, but does not repeat the first attempt's log lines.
func (v *Volume) reopen() (*Volume, *failure) {
	again := bareVolume(v.s, v.options())
	again.retried, again.wantsImage = true, v.wantsImage
	saved, broken := again.open(v.s.logs.Load())
	if broken == nil {
		again.assemble(saved)
	}
	return again, broken
}

// exchange replaces v with again. It does nothing and returns false if ctx has ended or v was removed.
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

// replace swaps again in for v and starts it. It must run inside links.Exchange.
func (s *Server) replace(v, again *Volume) peer.Volume {
	list := slices.Clone(s.all())
	list[slices.Index(list, v)] = again
	s.set.Store(newVolumeSet(list))
	again.start()
	return peerAdapter{again}
}

// stopOpening prevents further volumes from being opened. It does not wait for a hung device.
func (s *Server) stopOpening() {
	if s.stopRunning == nil {
		return
	}
	s.links.Exchange(func() peer.Volume {
		s.stopRunning()
		return nil
	})
}
