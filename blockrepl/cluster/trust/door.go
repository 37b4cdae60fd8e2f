package trust

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A limited door is no server of the cluster, but its id comes from the same names. So it has a credential without a
// server's entry, and revocations treat its certificates as a server's.

// doorRole is the role in the certificate of a limited door.
const doorRole = "door"

// CheckDoor returns an error if a limited door cannot have that id.
func (g *Guard) CheckDoor(id record.ServerID) error {
	if _, listed := g.opt.Directory.Table().Server(id); listed || id == g.opt.ID || g.isPeer(id) {
		return fmt.Errorf("the cluster has or had a server %s, and a limited door cannot take its place: choose another id", id)
	}
	return nil
}

// JoinDoor records the certificate of a limited door at a majority. It revokes the door's older ones, whose limit may
// be wider.
func (g *Guard) JoinDoor(ctx context.Context, id record.ServerID, c *x509.Certificate, force bool) error {
	if err := g.CheckDoor(id); err != nil {
		return err
	}
	if err := g.Admit(ctx, c); err != nil {
		return err
	}
	return g.opt.Directory.Commit(ctx, force, g.credential(id, record.Incarnation{}, c).Entry(), core.Replacement(id.String(), describe(c).Issued).Entry())
}

// IsDoor reports whether a limited door has joined with that id.
func (g *Guard) IsDoor(id record.ServerID) bool {
	_, certified := g.opt.Directory.Table().Credential(id)
	return certified && g.CheckDoor(id) == nil
}

// Doors returns the limited doors that have joined and are not revoked, whether or not they run.
func (g *Guard) Doors() []string {
	t, ids := g.opt.Directory.Table(), []string{}
	for e := range t.All() {
		if c := e.Credential; c != nil && g.IsDoor(c.Server) && t.Revokes(c.Certificate()) == nil {
			ids = append(ids, c.Server.String())
		}
	}
	slices.Sort(ids)
	return ids
}
