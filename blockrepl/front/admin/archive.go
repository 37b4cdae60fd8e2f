package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: api.go. Does: reads an archive with the server's credentials, so that the operator needs none.
// Goes to: JSON.

func (d *API) archiveCommands() {
	command(d, "from-archive", func(ctx context.Context, v *volume.Volume, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
		if err := v.CheckNoStandby(); err != nil {
			return client.FromArchiveReport{}, err
		}
		return d.refill.FromArchive(ctx, v, q)
	})
	command(d, "drill", d.refill.Drill)
	cluster(d, "plan-restore", func(ctx context.Context, t target, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
		return d.refill.PlanRestore(ctx, t.name, &q)
	}, nil)
	look := func(path string, do func(context.Context, archive.Store, archive.Key, *http.Request) (any, error)) {
		d.mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			q := r.URL.Query()
			store, key, err := d.server.OpenArchive(client.ArchivePlace{URL: q.Get("url"), Key: q.Get("key")})
			var found any
			if err == nil {
				found, err = do(r.Context(), store, key, r)
			}
			if err != nil {
				refuse(w, &archiveError{err})
				return
			}
			answer(w, found)
		})
	}
	d.mux.HandleFunc("POST "+client.RemoveBackupPath, d.serveRemoveBackup)
	look("/v1/archive", listArchive)
	look("/v1/archive/verify", d.verifyArchive)
}

// archiveError is a failure to read the archive, as opposed to a refusal of this server.
type archiveError struct{ error }

func (e *archiveError) Unwrap() error { return e.error }

func listArchive(ctx context.Context, store archive.Store, key archive.Key, r *http.Request) (any, error) {
	list := client.ArchiveList{Archive: store.String(), Volumes: []client.ArchiveVolume{}}
	all, err := archive.ReadCatalog(ctx, store, key)
	if err != nil {
		return nil, err
	}
	if all.Damage != nil {
		list.Damaged = all.Damage.Error()
	}
	name := r.URL.Query().Get("volume")
	for _, h := range all.Entries {
		if h.Head == nil || name != "" && !h.Matches(name) {
			continue
		}
		v, err := surveyed(ctx, &archive.Archive{Store: store, Key: key, Volume: h.Volume})
		if err != nil {
			return nil, err
		}
		list.Volumes = append(list.Volumes, v)
	}
	if name != "" && len(list.Volumes) == 0 {
		_, err := archive.Find(ctx, store, key, name, record.VolumeID{}) // its error lists the archived volumes
		return list, err
	}
	return list, nil
}

func surveyed(ctx context.Context, a *archive.Archive) (v client.ArchiveVolume, err error) {
	s, err := a.Survey(ctx)
	if err != nil {
		return v, err
	}
	h := s.Head
	v = client.ArchiveVolume{Volume: h.Name, UUID: h.Volume.String(), Cluster: h.Cluster, SizeBytes: h.Size, Written: h.Written, Options: h.Options, Spans: []client.ArchiveSpan{}, Missing: s.Missing}
	for _, x := range s.Spans {
		v.Spans = append(v.Spans, client.ArchiveSpan{FirstNumber: uint64(x.First.Seq), LastNumber: uint64(x.Last.Seq),
			First: time.Unix(0, x.First.Time).UTC(), Last: time.Unix(0, x.Last.Time).UTC(), Bases: len(x.Bases)})
	}
	return v, nil
}

// findArchived prefers the cluster's current volume, which shares its name with the volume it was restored
// from.
func (d *API) findArchived(ctx context.Context, store archive.Store, key archive.Key, name string) (*archive.Entry, error) {
	for _, v := range d.server.Directory().Table().Holders(name) { // this server may have no copy
		if !v.Opens(name) {
			continue
		}
		if h, err := archive.Find(ctx, store, key, v.ID.String(), record.VolumeID{}); !errors.Is(err, archive.ErrMissing) {
			return h, err
		}
	}
	return archive.Find(ctx, store, key, name, record.VolumeID{})
}

func (d *API) verifyArchive(ctx context.Context, store archive.Store, key archive.Key, r *http.Request) (any, error) {
	q := r.URL.Query()
	name := q.Get("volume")
	if name == "" {
		return nil, fmt.Errorf("%w: name a volume", server.ErrBadRequest)
	}
	h, err := d.findArchived(ctx, store, key, name)
	if err != nil {
		return nil, err
	}
	a := &archive.Archive{Store: store, Key: key, Volume: h.Volume}
	c, err := a.Verify(ctx, q.Has("data"), func(int, int) {})
	if err != nil {
		return nil, err
	}
	out := client.ArchiveCheck{Volume: h.Name, Records: c.Parts, Bases: c.Bases, Chunks: c.Chunks, ReadBytes: c.Bytes, Damage: []string{}}
	out.Damage = append(out.Damage, c.Damage...)
	return out, nil
}
