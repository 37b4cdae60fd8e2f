package clusterops

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `cert revoke` and `cert revoked`. Does: checks the request. Goes to: package trust.

// holderNameMax bounds the length of the name in a certificate. Only the length is checked, because a certificate from
// another CA may have a name that blockrepl would not accept.
const holderNameMax = 253

func (s *service) revoke(ctx context.Context, q client.RevokeRequest) (none client.RevokeReport, err error) {
	id, _ := record.ParseServerID(q.Name) // an invalid name yields the zero id, which no server has
	switch {
	case (q.Name == "") == (q.Certificate == nil) || len(q.Name) > holderNameMax:
		return none, fmt.Errorf("%w: name a holder or a certificate", server.ErrBadRequest)
	case q.Certificate != nil && (q.Role != "" || q.Older):
		return none, fmt.Errorf("%w: the field certificate allows neither role nor older", server.ErrBadRequest)
	case !slices.Contains([]string{"", client.HolderServer, client.HolderClient, client.HolderAdmin, client.HolderOperator, client.HolderView}, q.Role):
		return none, fmt.Errorf("%w: role %.20q: want server, client, admin, operator or view", server.ErrBadRequest, q.Role)
	case q.OnlyServer && !s.host.Server.Trust().Knows(id):
		return none, fmt.Errorf("%w: no server %q in the cluster", server.ErrNotFound, q.Name)
	}
	return s.host.Server.Trust().Revoke(ctx, &q)
}
