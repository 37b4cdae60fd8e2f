package trust

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `cert revoke`, invite and join. Does: decides which certificates to revoke. Goes to: the directory of
// a majority.

// skewMax bounds how far the caller's clock may move a revocation into the future, where it would also cover the
// certificate that replaces the revoked one.
const skewMax = time.Hour

// Revoke stores a revocation on a majority of the servers, and closes this server's connections that it covers.
func (g *Guard) Revoke(ctx context.Context, q *client.RevokeRequest) (report client.RevokeReport, err error) {
	if q.Role != directory.ServerRole {
		_ = g.catchUp(ctx) // commit reports a missing majority
	}
	r, err := g.plan(ctx, q)
	if err != nil {
		return report, err
	}
	if r.Role == directory.ServerRole && r.Name == g.opt.ID.String() {
		return report, fault.Because(client.CauseState, fmt.Errorf("server %s cannot revoke its own certificate: type this on the host of another server, or name one with --host", r.Name))
	}
	report.Unseen = r.Serial == "" && !g.hasSeen(r) // before the revocation closes the connections
	report.Revocation = listed(r)
	report.Revoked, report.Remaining = effectOf(g.opt.Directory.Metadata(), r, g.opt.Wall())
	if err := g.commit(ctx, r, q.NoMajority, q.DryRun); err != nil || q.DryRun {
		return report, err
	}
	g.sweep() // close the revoked connections before the command returns
	g.opt.Logger.Info("certificate revoked", "role", r.Role, "name", r.Name)
	g.opt.Emit(client.StateChange{Kind: client.EventCertificateRevoked, Text: "revoked " + wording.Revoked(&report.Revocation), Args: map[string]string{"role": r.Role, "name": r.Name}})
	for _, p := range g.opt.Peers() {
		if !p.Linked() && (r.Role != directory.ServerRole || r.Name != p.ID.String()) {
			report.Away = append(report.Away, p.ID.String())
		}
	}
	slices.SortFunc(report.Away, client.ByNumber)
	return report, nil
}

// plan returns the revocation that q asks for.
func (g *Guard) plan(ctx context.Context, q *client.RevokeRequest) (r directory.Revocation, err error) {
	if q.Certificate != nil {
		cert, err := x509.ParseCertificate(q.Certificate)
		if err != nil {
			return r, fault.Because(client.CauseInvalid, fmt.Errorf("read the certificate: %w", err))
		}
		if cert.IsCA {
			return r, fault.Because(client.CauseInvalid, errors.New("a CA cannot be revoked; docs/security/tls.md says how to replace it"))
		}
		c := describe(cert)
		return directory.Revocation{Serial: c.Serial, Role: c.Role, Name: c.Name, Ends: cert.NotAfter}, nil
	}
	id, _ := record.ParseServerID(q.Name) // an invalid name gives the zero id, which no server has
	r = (directory.Revocation{Role: q.Role, Name: q.Name})
	if r.Role == "" && g.Knows(id) {
		r.Role = directory.ServerRole
	}
	var used directory.Credential
	if r.Role == directory.ServerRole && !id.IsZero() {
		_ = g.opt.Directory.Refresh(ctx, []directory.Key{directory.CredentialKey(id)}) // commit reports a missing majority
		used, _ = g.opt.Directory.Metadata().Credential(id)
	}
	if q.Older {
		if used.Ends.IsZero() {
			return r, fault.Because(client.CauseState, fmt.Errorf("no server %s has said which certificate it uses, so --older cannot tell which certificate to keep valid", q.Name))
		}
		r.Until = used.Issued.Add(-1)
		return r, nil
	}
	var agreed bool
	r.Until, agreed = g.now(ctx)
	if !agreed && !q.IgnoreClocks {
		return r, fault.Because(client.CauseNeedsOverride, fmt.Errorf("the servers' clocks differ by an hour or more: correct them, or add --ignore-clocks, which also revokes every certificate that %s is issued until %s",
			q.Name, r.Until.UTC().Format(time.RFC3339)))
	}
	// Also cover certificates that the CA dated later, because its clock may be ahead of the servers' clocks. The
	// caller's clock counts too, because the caller often runs on the CA's host.
	times := []time.Time{used.Issued}
	if q.Now.Sub(r.Until) < skewMax {
		times = append(times, q.Now)
	}
	times = append(times, g.knownIssueTimes(r)...)
	r.Until = slices.MaxFunc(append(times, r.Until), time.Time.Compare).UTC()
	return r, nil
}

// knownIssueTimes returns the time of issue of each certificate of the holder named in r that the cluster lists, or with
// which the holder is connected to this server.
func (g *Guard) knownIssueTimes(r directory.Revocation) (issued []time.Time) {
	add := func(c directory.Certificate) {
		if c.Name == r.Name && (c.Role == r.Role || r.Role == "" && c.Role != directory.ServerRole) {
			issued = append(issued, c.Issued)
		}
	}
	for _, i := range g.opt.Directory.Metadata().Issuances() {
		add(i.Certificate())
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for conn := range g.open {
		add(conn.Certificate)
	}
	return issued
}

// hasSeen reports whether this server knows that the holder of r has a certificate.
func (g *Guard) hasSeen(r directory.Revocation) bool {
	id, _ := record.ParseServerID(r.Name) // an invalid name gives the zero id, which no server has
	_, announced := g.opt.Directory.Metadata().Credential(id)
	return announced && r.Role == directory.ServerRole || len(g.knownIssueTimes(r)) > 0
}

// Knows reports whether the cluster has or had a server with that id.
func (g *Guard) Knows(id record.ServerID) bool {
	t := g.opt.Directory.Metadata()
	_, listed := t.Server(id)
	_, certified := t.Credential(id)
	return id == g.opt.ID || listed || certified || g.isPeer(id)
}

func (g *Guard) isPeer(id record.ServerID) bool {
	_, known := g.opt.Peers().Of(id)
	return known
}

// commit stores the revocation r on a majority of the servers. A server that r locks out cannot answer, so a majority
// of the other servers is enough: it overlaps every majority of all servers.
func (g *Guard) commit(ctx context.Context, r directory.Revocation, force, dryRun bool) error {
	voters := slices.DeleteFunc(g.opt.Directory.Voters(), func(id record.ServerID) bool { return r.Role == directory.ServerRole && id.String() == r.Name })
	linked := append(g.opt.Peers().Where(directory.Seen.Linked), g.opt.ID)
	if few := directory.Majority(voters, func(id record.ServerID) bool { return slices.Contains(linked, id) }); few != nil && !force {
		return few
	}
	if dryRun {
		return nil
	}
	err := g.opt.Directory.Commit(ctx, force, r.Entry())
	if all, ok := errors.AsType[*directory.NoMajorityError](err); ok {
		if few := directory.Majority(voters, func(id record.ServerID) bool { return !slices.Contains(all.Missing, id) }); few != nil {
			few.Stored = all.Stored
			return few
		}
		err = g.opt.Directory.Commit(ctx, true, r.Entry())
	}
	return err
}

// Invite prepares the cluster for a new machine with the certificate c. If the machine takes the id of a former server,
// Invite revokes that server's certificates, so that they stay void when the id is in use again.
func (g *Guard) Invite(ctx context.Context, c *x509.Certificate) error {
	next := describe(c)
	if r := g.opt.Directory.Metadata().Revokes(next); r != nil {
		return fmt.Errorf("the new certificate is revoked already, like every certificate that server %s was issued until %s: correct the clock of the CA's host, or choose another id",
			next.Name, r.Until.Format(time.RFC3339))
	}
	if err := g.checkIssued(ctx, next); err != nil {
		return err
	}
	id, _ := record.ParseServerID(next.Name) // the caller has checked it
	if s, _ := g.opt.Directory.Metadata().Server(id); s.State != directory.Retired && g.isPeer(id) || g.IsDoor(id) {
		return nil // revoke nothing yet, because the invitation may never be used
	}
	return g.Replace(ctx, c)
}

// Replace revokes the older certificates of the server to which c belongs. It stores the revocations on all linked
// servers. It needs no majority, because the command that changes the server's entry requires one.
func (g *Guard) Replace(ctx context.Context, c *x509.Certificate) error {
	next := describe(c)
	id, _ := record.ParseServerID(next.Name) // the caller has checked it
	if !g.Knows(id) {
		return nil
	}
	return g.opt.Directory.Commit(ctx, true, replacements(g.opt.Directory.Metadata(), id, next)...)
}

// replacements returns the revocations for the old machine whose id the holder of the certificate next takes over. They
// cover all certificates issued before next. They also cover the old machine's current certificate, which is newer than
// next if it was renewed while the invitation was open.
func replacements(t *directory.Metadata, id record.ServerID, next directory.Certificate) []directory.Entry {
	entries := []directory.Entry{directory.Replacement(next.Name, next.Issued).Entry()}
	if was, ok := t.Credential(id); ok && was.Serial != next.Serial && !was.Issued.Before(next.Issued) {
		r := revocationOf(was)
		r.Replaced = true
		entries = append(entries, r.Entry())
	}
	return entries
}

func revocationOf(c directory.Credential) directory.Revocation {
	return directory.Revocation{Serial: c.Serial, Role: directory.ServerRole, Name: c.Server.String(), Ends: c.Ends}
}

// List returns the revocations and the retired servers that this server knows of, sorted by name.
func (g *Guard) List() []client.Revocation {
	t := g.opt.Directory.Metadata()
	list := []client.Revocation{}
	for _, r := range t.Revocations() {
		list = append(list, listed(r))
	}
	for _, s := range t.Servers() {
		if s.State == directory.Retired {
			list = append(list, client.Revocation{Role: directory.ServerRole, Name: s.ID.String(), Cause: client.CauseRetired})
		}
	}
	slices.SortStableFunc(list, func(a, b client.Revocation) int { return client.ByNumber(a.Name+" "+a.Role, b.Name+" "+b.Role) })
	return list
}

func listed(r directory.Revocation) client.Revocation {
	out := client.Revocation{Role: r.Role, Name: r.Name, Serial: r.Serial, Until: r.Until, Cause: client.CauseRevoked}
	if r.Replaced {
		out.Cause = client.CauseReplaced
	}
	return out
}
