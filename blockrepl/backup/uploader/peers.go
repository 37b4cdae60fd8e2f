package uploader

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's start. Does: connects the Service with those of the other servers. Goes to: package relay.

// progressRoute returns how far the server has sent a volume to the archive.
var progressRoute = relay.Route[ProgressRequest, Progress]{Path: "/peer/archive/progress"}

// ProgressRequest asks a server for its Progress.
type ProgressRequest struct {
	Volume record.VolumeID `json:"volume"`
	Names  bool            `json:"names,omitempty"` // the master names the called server as the sender
	News   bool            `json:"news,omitempty"`  // the caller's own Progress has changed
}

// progressWait bounds a call of progressRoute.
const progressWait = time.Second

// pinRoute has a server store or release a reader's pin, for a server whose keys may only read the archive.
var pinRoute = relay.Route[PinRequest, relay.None]{Path: "/peer/archive/pin", Plain: true}

// deputiesMax bounds the servers that are asked to change one pin.
const deputiesMax = 3

// askToPin calls pinRoute on other servers, until one succeeds.
func askToPin(ctx context.Context, h *volume.Host, view directory.View, q PinRequest) error {
	err := errors.New("no other server answers")
	others := view.Where(func(s directory.Seen) bool { return s.Works() && !s.Self })
	for _, server := range others[:min(len(others), deputiesMax)] {
		if _, err = pinRoute.Within(2*h.PeerTimeout).Call(ctx, h.Relay, server, q); err == nil {
			break
		}
	}
	return err
}

// Start adds the archive's jobs that the volumes share. It must precede the opening of the volumes.
func (s *Service) Start(h *volume.Host, metadata func() *directory.Metadata, view func() directory.View, publish func(...directory.Entry) error) {
	pinRoute.Serve(h.Relay, func(ctx context.Context, q PinRequest) (relay.None, error) {
		return relay.None{}, s.ServePin(ctx, q)
	})
	pin := func(ctx context.Context, q PinRequest) error { return askToPin(ctx, h, view(), q) }
	progressRoute.Serve(h.Relay, func(_ context.Context, q ProgressRequest) (Progress, error) {
		return s.Progress(q), nil
	})
	ask := func(ctx context.Context, server record.ServerID, q ProgressRequest) (Progress, error) {
		return progressRoute.Within(progressWait).Call(ctx, h.Relay, server, q)
	}
	removedAt := func(id record.VolumeID) time.Time {
		for _, e := range h.Catalog.Removed() {
			if e.UUID == id {
				return e.Removed
			}
		}
		return time.Time{}
	}
	s.follow(h.Jobs, Cluster{Self: h.ID, Incarnation: h.Data.Identity.Incarnation, AskProgress: ask, Metadata: metadata, Wall: h.Wall,
		RemovedAt: removedAt, Name: h.Cluster, Door: h.Door, Logger: h.Logger, AskToPin: pin, Publish: publish})
}
