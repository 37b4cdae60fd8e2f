package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// origin says where a resource was last found. Another cluster, or a certificate for another project, would answer
// "not found", and Terraform would then forget the resource.
type origin struct {
	Cluster      string   `json:"cluster"`
	Fingerprints []string `json:"fingerprints"`
	Projects     []string `json:"projects"` // empty if the sender sees everything
}

// originKey is the private key of a resource's origin.
const originKey = "origin"

var getOrigin = typed(nil, func(ctx context.Context, c *client.Client, _ request, _ none) (origin, error) {
	return client.Endpoint[none, origin]("GET /v1/identity").Via(c)(ctx, "", none{})
})

// origin returns the origin of what the provider finds now.
func (p *cluster) origin(ctx context.Context) (origin, error) {
	answer, err := p.ask(ctx, getOrigin, request{})
	if err != nil { // only the text, because a "not found" here says nothing about a resource
		return origin{}, fmt.Errorf("identify the cluster: %v", err)
	}
	return convert[origin](answer)
}

// checkCluster fails if now is in another cluster. A resource that is being imported has no origin yet.
func (was origin) checkCluster(now origin) error {
	if len(was.Fingerprints) == 0 || slices.ContainsFunc(was.Fingerprints, func(f string) bool { return slices.Contains(now.Fingerprints, f) }) {
		return nil
	}
	return fmt.Errorf("wrong cluster: the resource was last found in a cluster called %q, and the provider's cluster, called %q, has none of those servers\n\n"+
		"Correct the provider's host. If the cluster was rebuilt, drop the resource with `state rm`, and import or create it again", was.Cluster, now.Cluster)
}

// checkAbsence fails unless a "not found" from now means that the resource is gone.
func (was origin) checkAbsence(now origin) error {
	if err := was.checkCluster(now); err != nil || len(was.Fingerprints) == 0 || len(now.Projects) == 0 {
		return err
	}
	if len(was.Projects) > 0 && !slices.ContainsFunc(was.Projects, func(p string) bool { return !slices.Contains(now.Projects, p) }) {
		return nil
	}
	return fmt.Errorf("wrong certificate: the resource is not in the projects %q, but was last found with a certificate that sees others\n\n"+
		"Use that certificate, or drop the resource with `state rm`", now.Projects)
}

// askAbout makes a call about a resource of the state, and returns the resource's new origin. anywhere allows the call
// in a cluster that is not recognized. The error has CauseNotFound only if the resource is gone.
func (p *cluster) askAbout(ctx context.Context, state private, anywhere bool, do call, q request) (object, origin, error) {
	stored, _ := state.GetKey(ctx, originKey)
	was, _ := convert[origin](json.RawMessage(stored))
	now, err := p.origin(ctx)
	if err == nil && !anywhere {
		err = was.checkCluster(now)
	}
	if err != nil {
		return nil, now, err
	}
	answer, err := p.ask(ctx, do, q)
	if doubt := was.checkAbsence(now); doubt != nil && client.CauseOf(err) == client.CauseNotFound {
		err = doubt
	}
	return answer, now, err
}
