package clusterops

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// identity asks no other server, so it also answers during an outage.
func (s *service) identity(ctx context.Context, _ *operation.Input) (ClusterIdentity, error) {
	here := s.host.Server
	if here.Lifecycle() == nil {
		return ClusterIdentity{}, operation.Unavailable(fmt.Errorf("server %s is starting; try again", here.ID()))
	}
	own := here.Host().Data.Identity
	all := []string{fingerprint(own.Incarnation)}
	for _, e := range here.Directory().Metadata().Servers() {
		if !e.Incarnation.IsZero() && !here.Directory().Sees(e.ID).Door { // a door may be another project's
			all = append(all, fingerprint(e.Incarnation))
		}
	}
	slices.Sort(all)
	sender, _ := access.From(ctx)
	return ClusterIdentity{Cluster: own.Cluster, Fingerprints: slices.Compact(all), Projects: sender.Projects}, nil
}

func fingerprint(of record.Incarnation) string {
	sum := sha256.Sum256(of[:])
	return hex.EncodeToString(sum[:8])
}
