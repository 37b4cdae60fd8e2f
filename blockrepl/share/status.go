package share

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

// poll asks the masters about the shares of the wanted volumes.
func (s *service) poll(ctx context.Context, wanted func(name string, id record.VolumeID) bool) func(*client.ClusterStatus) {
	shares, dormant := s.host.Server.Shares().Known(ctx, wanted)
	return func(st *client.ClusterStatus) { st.Shares, st.DormantShares = shares, dormant }
}

// addSharesToList marks the volumes that have a share.
func (s *service) addSharesToList(list *client.VolumeList, _ bool) {
	t := s.host.Server.Directory().Metadata()
	for i := range list.Volumes {
		v := &list.Volumes[i]
		id := directory.ParseUUID(v.UUID) // a volume without a uuid has no share
		if share := sharemeta.EntryIn(t, id).Definition; share != nil {
			v.Share = share.Kind
		}
	}
}

// exportShares exports the shares whose volumes this server leads. Only the master knows what their gateways do.
func (s *service) exportShares(e operation.Metrics, _ *client.Status) {
	for _, share := range s.host.Server.Shares().Led() {
		e := e.With("volume", share.Volume).With("protocol", string(share.Kind))
		e.Gauge("share_stopped", operation.OneIf(share.State == client.ShareStopped), "1 if the operator has stopped the volume's share.")
		if share.State == client.ShareStopped { // it must raise no alert
			continue
		}
		e.Gauge("share_served", operation.OneIf(share.State == client.ShareServed), "1 if a gateway serves the volume's share.")
		e.Gauge("share_gateways", float64(len(share.Able())), "Gateways that could serve the share, including the one that does.")
		e.Gauge("share_clients", float64(len(share.Clients)), "Clients that are connected to the share.")
		if space := share.Space; space != nil {
			e.Gauge("share_used_bytes", float64(space.UsedBytes), "Bytes that the files of the NFS share take.")
			e.Gauge("share_free_bytes", float64(space.FreeBytes), "Bytes that users can still write to the NFS share.")
			e.Gauge("share_used_inodes", float64(space.UsedInodes), "Files and directories in the NFS share.")
			e.Gauge("share_free_inodes", float64(space.FreeInodes), "Files and directories that can still be created in the NFS share.")
		}
	}
}
