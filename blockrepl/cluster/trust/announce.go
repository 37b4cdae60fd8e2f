package trust

import (
	"context"
	"crypto/x509"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a start, a reload or a renewal, and new links. Does: records which certificate this server uses. It does
// so only once for each such event, so that two machines with one id cannot overwrite each other's entry forever. Goes
// to: the cluster's directory.

// own is this server's certificate.
type own struct {
	cert    *x509.Certificate
	renewed bool // the certificate comes from a renewal, and is kept in the data directory
}

// Use sets the certificate that this server shows its peers, and has it announced in the cluster's directory. It does
// not block.
func (g *Guard) Use(c *x509.Certificate, renewed bool) {
	g.mu.Lock()
	g.own = &own{c, renewed}
	g.mu.Unlock()
	g.LinkUp()
}

// LinkUp must be called when a link to a peer has come up. It wakes the job that announces this server's certificate,
// and does not block.
func (g *Guard) LinkUp() {
	g.pending.Store(true)
	g.job.Wake()
}

// Publish announces the certificate that a command has just passed to Use. It returns when a majority of the servers
// knows the certificate, so that the next command finds it, or when ctx ends.
func (g *Guard) Publish(ctx context.Context) {
	if !g.opt.Directory.Merged() {
		return
	}
	g.announce()
	if c, ok := g.opt.Directory.Metadata().Credential(g.opt.ID); ok {
		_ = g.opt.Directory.Commit(ctx, true, c.Entry()) // after an error the entry still spreads
	}
}

func (g *Guard) announce() {
	g.announcing.Lock()
	defer g.announcing.Unlock()
	g.mu.Lock()
	o := g.own
	g.own = nil
	g.mu.Unlock()
	t := g.opt.Directory.Metadata()
	var entries []directory.Entry
	if o != nil && describe(o.cert).Name == g.opt.ID.String() {
		c := g.credential(g.opt.ID, g.opt.Incarnation, o.cert)
		c.Begins = o.cert.NotBefore
		c.Ends = o.cert.NotAfter
		entries = append(entries, t.Announce(c, o.renewed)...)
	}
	if err := g.opt.Directory.Put(entries...); err != nil {
		g.opt.Logger.Warn("cannot announce a server's certificate", "err", err)
	}
}

// credential returns the directory entry that says which certificate a server uses. Its version is the current time, so
// that it outranks earlier entries even if this server's directory has lost them.
func (g *Guard) credential(id record.ServerID, inc record.Incarnation, cert *x509.Certificate) directory.Credential {
	c := describe(cert)
	return directory.Credential{Server: id, Version: uint64(g.opt.Wall().UnixMilli()), Incarnation: inc, Serial: c.Serial, Issued: c.Issued}
}

// ShutsOut reports whether a command has revoked the certificate that a server used last.
func (g *Guard) ShutsOut(id record.ServerID) bool {
	t := g.opt.Directory.Metadata()
	c, ok := t.Credential(id)
	if !ok {
		return false
	}
	r := t.Revokes(c.Certificate())
	return r != nil && !r.Replaced // after a replacement, c is the old machine's certificate
}

// Explain adds to the status of a server that does not answer what the directory knows of its certificate: that it is
// revoked, or when it is valid.
func (g *Guard) Explain(st *client.ServerStatus, id record.ServerID) {
	t := g.opt.Directory.Metadata()
	c, ok := t.Credential(id)
	if !ok || st.Runs() {
		return
	}
	if g.ShutsOut(id) {
		e := &RefusedError{Role: client.HolderServer, Name: id.String(), Why: "is revoked"}
		finding.SetAbsent(st, e.Error(), finding.Manual(e.Next())) // no step, because the directory of the CA is not known
	} else if t.Revokes(c.Certificate()) == nil && !c.Ends.IsZero() {
		last := client.CertificateStatus{Name: id.String(), Uses: []string{"peers"}, Begins: c.Begins, Ends: c.Ends}
		last.State = last.StateAt(g.opt.Wall())
		st.Certificates = []client.CertificateStatus{last}
	}
}
