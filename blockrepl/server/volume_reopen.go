package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume without an image. Either the device was busy or absent at startup, or this server was a
// witness and the operator has made it a copy. Does: opens the volume again, and replaces the old one. Goes
// to: the server's volume set and its open links.
//
// A volume that fails later is retried only by disks.Keeper, which first has it closed: it needs a redo.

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
func (s *Server) retryOpen(ctx context.Context, v *Volume, wantsImage bool) {
	for wait := reopenMin; clock.Sleep(ctx, wait); wait = min(2*wait, reopenMax) {
		if s.disks.Linked(v.opt.Image) {
			return // disks.Keeper takes over
		}
		if err := s.openAgain(ctx, v, opener{wantsImage: wantsImage}, s.logs.Load()); err == nil || errors.Is(err, ErrStopped) {
			return
		}
	}
}

// openAgain replaces a volume without an image. It does not repeat the first attempt's log lines.
func (s *Server) openAgain(ctx context.Context, v *Volume, o opener, logs *datadir.FoundLogs) error {
	again := v.successor()
	o.Volume, o.retried = again, true
	saved, broken := o.open(logs)
	if broken != nil {
		v.fault.openFailed(broken)
		if again.img != nil {
			_ = again.img.Close() // nothing was written
		}
		return broken.err
	}
	again.assemble(saved)
	if !s.exchange(ctx, v, again) {
		again.stop(false) // the server stops, or the volume was removed
		return ErrStopped
	}
	e := client.StateChange{Kind: client.EventRecovered, Text: "the image could be opened; the volume takes part here again"}
	if o.rebuildOn != "" {
		e = client.StateChange{Kind: client.EventRebuild, Text: "the copy is being rebuilt on disk " + o.rebuildOn, Args: map[string]string{"disk": o.rebuildOn}}
	}
	again.logr.Info("image could be opened; the volume takes part now", "image", v.opt.Image)
	again.emit(e)
	v.stop(true)
	return nil
}

// successor returns a bare volume to replace v. It opens its image as after a restart.
func (v *Volume) successor() *Volume {
	o := v.options()
	o.drafted = false
	return bareVolume(v.s, o)
}

// currentLogs finds the logs again, since a table's volume may have been created after the start.
func (s *Server) currentLogs(v *Volume) *datadir.FoundLogs {
	if !v.opt.UUID.IsZero() { // its log is found by that
		return s.logs.Load()
	}
	logs, err := s.findLogs(slog.New(slog.DiscardHandler))
	if err != nil { // opening it as new would forget its promises
		return &datadir.FoundLogs{Damaged: map[string]error{v.Name(): err}}
	}
	return logs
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

// openCopy replaces a witness volume with one that has an image.
func (s *Server) openCopy(v *Volume) {
	v.logr.Info("this server becomes a copy")
	s.background.Go(func() { // Stop cancels this before it ends the loops
		if again := s.replaceWitness(v); again != nil && again.fault.retrying() {
			s.retryOpen(s.running, again, true)
		}
	})
}

// replaceWitness stops v before opening its successor, which must see everything v promised and accepted. It
// returns nil if the server is stopping or the volume was removed.
func (s *Server) replaceWitness(v *Volume) *Volume {
	var again *Volume
	s.links.Exchange(func() peer.Volume {
		if s.running.Err() != nil || !slices.Contains(s.all(), v) {
			return nil
		}
		v.stop(true)
		// Peers are waiting for replies to messages that v dropped. Closing the links would also tell them, but
		// would cost other volumes their majority for a moment.
		for _, l := range s.links.Up() {
			if (peerAdapter{v}).Concerns(l.Peer()) {
				l.Send(v.tag, &wire.Leaving{Reason: "the witness is becoming a copy"})
			}
		}
		again = v.successor()
		_ = again.openAll(s.currentLogs(v), true) // the volume reports its own failure and is retried
		return s.replace(v, again)
	})
	return again
}

// trialImage is the name of the image that TryImage creates and removes. No volume can have it.
const trialImage = "~trial.img"

var errNoImageYet = errors.New("the image does not exist yet")

// TryImage opens a witness's image, or creates one beside it if there is none. It leaves nothing behind, so the
// change of roles need not follow. A master asks for this before it makes the witness a copy: a copy without an
// image does not vote, which may cost the volume its majority.
func (h lifecycleServer) TryImage(e *datadir.Entry, overwrite bool) error {
	s, v := h.s, h.s.byID(e.UUID)
	if v == nil || !v.witness { // a former copy has its image open
		return nil
	}
	path := v.opt.Image
	for _, other := range s.all() {
		if other.opt.Image == path && !other.witness {
			return fmt.Errorf("image %s belongs to volume %s", path, other.Name())
		}
	}
	if !s.lifecycle.IsThere(path) {
		if err := image.MayCreate(path); err != nil {
			return err
		}
	}
	if s.lifecycle.IsThere(path) {
		img, _, err := s.openImage(image.Options{Path: path, Size: e.Size, Create: true, OnCreate: func(bool) error { return errNoImageYet }})
		switch {
		case errors.Is(err, errNoImageYet):
		case err != nil:
			return err
		case !overwrite && !img.Blank():
			return errors.Join(fmt.Errorf("image %s has content; move it away, or overwrite it: blockrepl member add %s %s", path, v.Name(), s.opt.ID), img.Close())
		default:
			return img.Close()
		}
	} else if _, err := os.Readlink(path); err == nil {
		return fmt.Errorf("image %s is a link to a missing file", path)
	}
	return s.tryNewImage(filepath.Join(filepath.Dir(path), trialImage), e)
}

func (s *Server) tryNewImage(path string, e *datadir.Entry) error {
	if err := s.lifecycle.RemoveImage(path); err != nil { // a crash may have left it
		return err
	}
	img, _, err := s.placeAndOpen(image.Options{Path: path, Size: e.Size, Create: true}, s.claimOf(e.UUID, e.Size, e.Placement.Tags, record.VolumeID{}))
	if err == nil {
		err = img.Close()
	}
	return errors.Join(err, s.lifecycle.RemoveImage(path))
}
