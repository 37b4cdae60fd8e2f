package trust

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A limited door (a proxy that may serve only some volumes) is not a server of the cluster, but its id comes from the
// same namespace. So the directory has a credential for it but no server entry, and revocations treat its certificates
// like a server's.

// doorRole is the role in the certificate of a limited door.
const doorRole = "door"

// CheckDoor returns an error if a limited door cannot have that id.
func (g *Guard) CheckDoor(id record.ServerID) error {
	if _, listed := g.opt.Directory.Metadata().Server(id); listed || id == g.opt.ID || g.isPeer(id) {
		return fmt.Errorf("the cluster has or had a server %s, and a limited door (a proxy for some volumes only) cannot take its place: choose another id", id)
	}
	return nil
}

// JoinDoor stores the certificate of a limited door on a majority of the servers. It revokes the door's older
// certificates, because they may allow more volumes.
func (g *Guard) JoinDoor(ctx context.Context, id record.ServerID, c *x509.Certificate, addr string, force bool) error {
	if err := g.CheckDoor(id); err != nil {
		return err
	}
	if err := g.Admit(ctx, c); err != nil {
		return err
	}
	if err := g.checkIssued(ctx, describe(c)); err != nil {
		return err
	}
	return g.opt.Directory.Commit(ctx, force, append(replacements(g.opt.Directory.Metadata(), id, describe(c)), g.doorCredential(id, c, addr))...)
}

// RenewDoor records that a limited door has installed the certificate c. It needs no majority, because the entry
// reaches the other servers later anyway.
func (g *Guard) RenewDoor(ctx context.Context, id record.ServerID, c *x509.Certificate) error {
	return g.opt.Directory.Commit(ctx, true, g.doorCredential(id, c, g.DoorAddr(id)))
}

// MoveDoor records the address that a limited door has announced. The directory keeps the address for a later renewal,
// because a door whose certificate has expired can no longer announce it.
func (g *Guard) MoveDoor(id record.ServerID, addr string) (moved bool) {
	c, _ := g.opt.Directory.Metadata().Credential(id)
	if !g.IsDoor(id) || c.Addr == addr {
		return false
	}
	// A concurrent renewal outranks this version. That does no harm, because the door announces its address again.
	c.Version++
	c.Addr = addr
	if err := g.opt.Directory.Put(c.Entry()); err != nil {
		g.opt.Logger.Warn("cannot record a door's address", "door", id.String(), "err", err)
	}
	return true
}

func (g *Guard) doorCredential(id record.ServerID, cert *x509.Certificate, addr string) directory.Entry {
	was, _ := g.opt.Directory.Metadata().Credential(id)
	c := g.credential(id, record.Incarnation{}, cert)
	c.Version = max(c.Version, was.Version+1)
	c.Begins = cert.NotBefore
	c.Ends = cert.NotAfter
	c.Addr = addr
	return c.Entry()
}

// DoorAddr returns where the limited door with that id accepts a renewal, or "" if there is no such door.
func (g *Guard) DoorAddr(id record.ServerID) string {
	if c, _ := g.opt.Directory.Metadata().Credential(id); g.IsDoor(id) {
		return c.Addr
	}
	return ""
}

// AddSilentDoors appends to list, which holds the running limited doors, each limited door that does not answer and
// whose certificate expires soon or has expired.
func (g *Guard) AddSilentDoors(list []client.ServerStatus) []client.ServerStatus {
	for _, name := range g.Doors() {
		if slices.ContainsFunc(list, func(s client.ServerStatus) bool { return s.Server == name }) {
			continue
		}
		st := client.ServerStatus{Server: name, Door: true, Links: []client.LinkStatus{}}
		finding.SetAbsent(&st, "the limited door "+name+" does not answer", DoorAdvice(name))
		g.Explain(&st, record.MustServerID(name))
		if len(st.Certificates) > 0 && st.Certificates[0].State != client.CertificateValid {
			list = append(list, st)
		}
	}
	return list
}

// DoorAdvice says how to renew a limited door that does not answer.
func DoorAdvice(id string) client.Advice {
	return finding.Advise("start the door (proxy) and let the servers reach its port, then type: %v; if it is gone for good: %v",
		finding.Run("cert renew", id), finding.Asserting(id+" is gone for good", finding.Run("server retire", id)))
}

// RevokedForDoors returns the revocations that a limited door must keep. A limited door has no server entries to show
// who is retired, so the list also revokes the last certificate of each retired server.
func (g *Guard) RevokedForDoors() []directory.Revocation {
	t := g.opt.Directory.Metadata()
	list := t.Revocations()
	for _, s := range t.Servers() {
		if c, ok := t.Credential(s.ID); ok && s.State == directory.Retired {
			list = append(list, revocationOf(c))
		}
	}
	return list
}

// IsDoor reports whether a limited door has joined with that id.
func (g *Guard) IsDoor(id record.ServerID) bool {
	_, certified := g.opt.Directory.Metadata().Credential(id)
	return certified && g.CheckDoor(id) == nil
}

// Doors returns the limited doors that have joined and are not revoked, whether or not they run.
func (g *Guard) Doors() []string {
	t := g.opt.Directory.Metadata()
	ids := []string{}
	for e := range t.All() {
		if c := directory.As[directory.Credential](e); c != nil && g.IsDoor(c.Server) && t.Revokes(c.Certificate()) == nil {
			ids = append(ids, c.Server.String())
		}
	}
	slices.Sort(ids)
	return ids
}
