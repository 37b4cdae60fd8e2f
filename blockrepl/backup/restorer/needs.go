package restorer

import (
	"cmp"
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup remove, and the archiver before it prunes. Does: lists the volumes that depend on a
// volume's backups. To those that the archive shows, it adds the restored volumes that the archive does not describe yet
// (rule H4). Goes to: package archive, which adds the pins of the readers.

// needsRoute asks a server from which states of an archived volume its volumes began.
var needsRoute = relay.Route[needsRequest, []retention.Need]{Path: "/peer/archive/needs"}

type needsRequest struct {
	Source record.VolumeID `json:"source"`
}

func (s *Service) localNeeds(_ context.Context, q needsRequest) (list []retention.Need, _ error) {
	for _, v := range s.server.Volumes() {
		st := v.State()
		standby := cmp.Or(v.Standby(), &writers.Standby{})
		o := cmp.Or(uploader.Succeeds(v), archive.ParseOrigin(st.Roster.Settings.Get(roster.KeyContinues)))
		archived := st.HasCopy && !st.Roster.Settings.NoBackup() && standby.Phase == writers.Active && !s.server.Lifecycle().IsStale(v)
		if archived && o != nil && o.Volume == q.Source && o.Number > 0 {
			list = append(list, retention.Need{Volume: v.UUID(), Name: v.Name(), Since: o.Since, Number: o.Number})
		} else if archived && s.isRecoveredFrom(v.UUID(), q.Source) {
			list = append(list, retention.Need{Volume: v.UUID(), Name: v.Name()})
		}
	}
	return list, nil
}

// isRecoveredFrom reports whether the cluster's directory says that volume id was recovered from an image of volume
// source.
func (s *Service) isRecoveredFrom(id, source record.VolumeID) bool {
	entry, _ := s.server.Directory().Metadata().Volume(id)
	return slices.ContainsFunc(entry.Terms, func(e terms.Event) bool { return e.Cause == terms.Recovered && e.Origin.Volume == source })
}

// archiveID tells the archives apart that a server has used since its start.
type archiveID struct{ store, key string }

// Needs returns the states of the volume of archive a that other volumes depend on. The volumes of a server that does not
// answer count only as far as the archive describes them. Needs implements uploader.NeededFunc.
func (s *Service) Needs(ctx context.Context, a *archive.Archive) ([]retention.Need, error) {
	// Each reading lists the volumes again, because an outdated catalog could miss a need, but reads only those that have changed.
	reader, _ := s.catalogs.LoadOrStore(archiveID{a.Store.String(), string(a.Key)}, inventory.NewCatalogReader(archive.NewHeartbeats(), inventory.EntryKept))
	c, err := reader.(*inventory.CatalogReader).Read(ctx, a.Store, a.Key)
	if err != nil {
		return nil, err
	}
	var known []retention.Need
	servers := s.server.Directory().View().Where(func(o directory.Seen) bool { return !o.Door })
	for _, r := range needsRoute.Within(2*s.server.Host().PeerTimeout).All(ctx, s.server.Relay, servers, needsRequest{Source: a.Volume}) {
		known = append(known, r.Answer...)
	}
	ours, err := retention.Unmet(ctx, c, a, known)
	if err != nil {
		return nil, err
	}
	described, err := retention.Needs(ctx, c, a)
	return slices.Concat(ours, described), cmp.Or(err, ctx.Err())
}
