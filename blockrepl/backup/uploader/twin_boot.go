package uploader

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a round that wants to abandon the archived records of an older epoch. Does: first listens for a running
// original, because a booted copy of the machines has a newer epoch long before twin.go notices anything. Goes to: that
// round. This covers the copies that reboot.go cannot tell from a restart, such as a container on the same host.

var errListening = errors.New("the archive has writes that the volume does not have; this server gives them up in about a minute, unless it is a copy of a machine that still runs")

// doubtOriginal implements archive.Uploader.Doubt. There is no doubt if the server's earlier process never reported a
// record after common, as on a lagging slave that is promoted.
func (a *Archiver) doubtOriginal(ctx context.Context, common record.Seq) error {
	w := a.host.Service.currentWriter()
	if w == nil || w.options != a.from { // this Archiver is about to be replaced
		return errListening
	}
	reported, err := w.Inherited(ctx, a.host.Wall(), a.v.UUID())
	if err != nil && !objstore.IsRefusal(err) {
		return fmt.Errorf("read this server's heartbeat: %w", err)
	}
	if reported <= common || w.alone.Load() {
		return nil
	}
	w.doubted.Store(true)
	a.host.Service.heartbeatJob.Wake()
	return errListening
}

// listenForOriginal reports whether the next heartbeat must wait, because it might overwrite an original's unread.
func (s *Service) listenForOriginal(w *heartbeatWriter) bool {
	stood, intact := w.Unreplaced()
	if !intact || !w.doubted.Load() || w.alone.Load() {
		return false
	}
	if stood < archive.ListenFor {
		s.heartbeatJob.WakeIn(archive.ListenFor - stood)
		return true
	}
	w.alone.Store(true)
	for _, a := range s.archiversUsing(w.options) {
		a.job.Wake()
	}
	return false
}
