package daemon

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: a reload. Does: opens the archive of the new configuration, and refuses a wrong key. Goes to: package
// archiving, which falls back on the cluster's setting if the configuration names no archive.

// keyCheckWait bounds how long a reload reads the archive to check its encryption key, because an archive that does not
// answer must not prevent a reload.
const keyCheckWait = 15 * time.Second

// readArchive returns the archive options of next, or an error if the key does not fit the archive. It returns the
// options already in use if neither the [archive] section nor the key has changed.
func (r *reloader) readArchive(ctx context.Context, next *config.Config) (*uploader.Options, error) {
	o, err := next.Archive.Options()
	if err != nil || o == nil || r.limited {
		return nil, err
	}
	if now := r.server.ArchiveSetting().Table(); now != nil && reflect.DeepEqual(next.Archive, r.cfg.Load().Archive) && bytes.Equal(o.Key, now.Key) {
		return now, nil
	}
	ctx, cancel := context.WithTimeout(ctx, keyCheckWait)
	defer cancel()
	all, err := inventory.ReadCatalog(ctx, o.Store, o.Key)
	if err != nil {
		r.log.Warn("the archive cannot be read; the server will keep trying", "archive", o.Store.String(), "err", err)
	} else if err := all.CheckKey(); err != nil {
		return nil, fmt.Errorf("archive: %w; correct key, or choose another url", err)
	}
	return o, nil
}
