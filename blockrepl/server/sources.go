package server

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: packages restorer and populate. Does: opens the archive or the snapshot from which it restores or clones a volume.

// ArchiveSetting returns the service that chooses this server's archive. The server must have been started.
func (s *Server) ArchiveSetting() *destination.Service { return s.archiving }

// Uploader returns the service that sends the volumes to the archive, and holds its current settings.
func (s *Server) Uploader() *uploader.Service { return s.uploader }

// asOfSlack is how far the operator's clock may be ahead of the server's.
const asOfSlack = time.Minute

// OpenArchive opens the archive at p. The URL and the key default to the configured ones.
func (s *Server) OpenArchive(p client.ArchivePlace) (store objstore.Store, key archive.Key, err error) {
	if o := s.uploader.Options(); o != nil {
		store = o.Store
		key = o.Key
	}
	if p.URL != "" {
		open := objstore.Open
		if !p.AsOf.IsZero() {
			open = objstore.OpenForAsOf
		}
		if store, err = open(p.URL); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
	}
	if p.Key != "" {
		if key, err = archive.ReadKey(p.Key); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
	}
	if store == nil {
		return nil, nil, fmt.Errorf("%w: %w; to read another archive, name it with --archive URL", ErrBadRequest, s.archiving.WhyNone())
	}
	if p.AsOf.After(s.Wall().Add(asOfSlack)) {
		return nil, nil, fmt.Errorf("%w: --as-of %s lies in the future", ErrBadRequest, client.FormatTime(p.AsOf))
	}
	if !p.AsOf.IsZero() {
		if store, err = archive.AsOf(store, key, p.AsOf); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
	}
	return objstore.WithRetries(store, objstore.CommandPatience, nil), key, nil
}

// BorrowSnapshot opens snapshot b for reading, like pointintime.Service.BorrowSnapshot. If this server does not have
// the volume, it reads the snapshot from another server.
func (s *Server) BorrowSnapshot(ctx context.Context, volume string, id record.VolumeID, b client.Snapshot) (*pointintime.Reader, error) {
	if v := s.VolumeByID(id); v != nil {
		return v.PointInTime().BorrowSnapshot(ctx, b)
	}
	return pointintime.OpenRemote(ctx, s.opt.ID, s.Relay, volume, id, b)
}
