// Package nodelist has the steps that keep a share of nodes, as a Kubernetes claim has it: the first node creates the
// share, and the last one removes it. A server runs the steps.
package nodelist

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// Shares has the operations that the steps use.
type Shares interface {
	Share(ctx context.Context, volume string) (client.ShareStatus, error)
	CreateShare(ctx context.Context, volume string, q client.CreateShareRequest) (client.ShareReport, error)
	SetShare(ctx context.Context, volume string, q client.SetShareRequest) (client.ShareReport, error)
	DeleteShare(ctx context.Context, volume string, q client.RemoveShareRequest) (client.ShareReport, error)
}

// Check returns an error unless the request asks for exactly one change.
func Check(q client.ShareNodesRequest) error {
	removes := q.Remove != "" || q.RemoveAll
	if removes == (q.Add != "") || q.Remove != "" && q.RemoveAll {
		return errors.New("give exactly one of add, remove and remove_all")
	}
	return nil
}

// Apply carries out a valid request. Calls about one volume must take turns.
func Apply(ctx context.Context, s Shares, volume string, q client.ShareNodesRequest) (r client.ShareNodesReport, err error) {
	share, err := s.Share(ctx, volume)
	e, answered := errors.AsType[*client.CommandError](err)
	absent := answered && e.Code == client.CodeNotFound
	switch {
	case err != nil && !absent:
		return r, err
	case q.Add == "":
		return remove(ctx, s, volume, &share.Share, q)
	case absent:
		return create(ctx, s, volume, q)
	}
	return add(ctx, s, volume, &share, q)
}

func create(ctx context.Context, s Shares, volume string, q client.ShareNodesRequest) (client.ShareNodesReport, error) {
	spec := client.ShareSpec{Kind: client.ShareNFS, Port: client.AnySharePort, FileSystem: q.FileSystem, Encrypted: q.Encrypted, Initiators: []string{q.Add},
		LeaseSeconds: q.LeaseSeconds}
	report, err := s.CreateShare(ctx, volume, client.CreateShareRequest{ShareSpec: spec, Secret: client.ShareSecret{Password: rand.Text()}, NoWait: true})
	return client.ShareNodesReport{Share: report.Share}, err
}

func add(ctx context.Context, s Shares, volume string, share *client.ShareStatus, q client.ShareNodesRequest) (client.ShareNodesReport, error) {
	if !sharespec.IsForNodes(&share.Share) {
		return client.ShareNodesReport{}, &client.CommandError{Code: client.CodeRefused, Cause: client.CauseExists,
			Text: fmt.Sprintf("volume %s has a share outside Kubernetes; first type `%v`", volume, finding.Run("share remove", volume))}
	}
	report, err := s.SetShare(ctx, volume, client.SetShareRequest{Initiators: new(append(slices.Clone(share.Initiators), q.Add))})
	if err != nil && share.Gateway == "" {
		// A share whose creation was interrupted cannot be changed, but it can be created again. The servers refuse that
		// for any other share.
		if created, failed := create(ctx, s, volume, q); failed == nil {
			return created, nil
		}
	}
	return client.ShareNodesReport{Share: report.Share}, err
}

// remove takes nodes off a share, which is zero if the volume has none.
func remove(ctx context.Context, s Shares, volume string, share *client.Share, q client.ShareNodesRequest) (client.ShareNodesReport, error) {
	if !sharespec.IsForNodes(share) {
		return client.ShareNodesReport{}, nil
	}
	others := slices.DeleteFunc(slices.Clone(share.Initiators), func(name string) bool { return q.RemoveAll || name == q.Remove })
	if len(others) == 0 {
		_, err := s.DeleteShare(ctx, volume, client.RemoveShareRequest{Disconnect: true})
		return client.ShareNodesReport{Share: *share, Removed: err == nil}, err
	}
	report, err := s.SetShare(ctx, volume, client.SetShareRequest{Initiators: &others})
	return client.ShareNodesReport{Share: report.Share}, err
}
