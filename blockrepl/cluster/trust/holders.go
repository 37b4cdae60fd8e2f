package trust

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: `cert create`, `cert register`, and each admitted client or person. Does: keeps the list of who has which
// certificate. Goes to: the cluster's directory, the audit trail, and `cert list`.

// argumentBytesMax bounds each text that a certificate adds to the audit trail.
const argumentBytesMax = 512

// VerifyWith sets the function that checks a certificate against this server's CAs. It is for the certificates that
// arrive in a request, which no TLS handshake has verified.
func (g *Guard) VerifyWith(verify func(*x509.Certificate) error) { g.verify.Store(&verify) }

// Verified parses a certificate, and refuses it unless it is valid now and comes from one of this server's CAs.
func (g *Guard) Verified(der []byte) (*x509.Certificate, error) {
	c, err := x509.ParseCertificate(der)
	switch verify := g.verify.Load(); {
	case err != nil:
	case c.IsCA:
		err = errors.New("it is that of a CA")
	case verify == nil:
		err = errors.New("the server has no CA")
	default:
		err = (*verify)(c)
	}
	if err != nil {
		return nil, fault.Because(client.CauseInvalid, fmt.Errorf("server %s does not accept the certificate: %w", g.opt.ID, err))
	}
	return c, nil
}

// Register adds a verified certificate to the cluster's list. It needs no majority, because no other change can conflict
// with the entry.
func (g *Guard) Register(ctx context.Context, c *x509.Certificate, dryRun bool) (client.IssuedCertificate, error) {
	t := g.opt.Directory.Metadata()
	next := issuanceOf(c)
	entries, err := t.AddIssuance(next, g.opt.Wall())
	if err != nil {
		err = fault.Because(client.CauseState, err)
	} else if !dryRun {
		err = g.opt.Directory.Commit(ctx, true, entries...)
	}
	return shown(t, next, g.opt.Wall()), err
}

// NoteUse adds the verified certificate of a person or a client to the cluster's list, and calls Options.FirstUse if the
// list lacked it. from says where the holder is. c may be nil. NoteUse waits for no disk and no peer.
func (g *Guard) NoteUse(c *x509.Certificate, from string) {
	if c == nil {
		return
	}
	used := describe(c)
	if used.Role == directory.ServerRole || g.opt.Directory.Metadata().Lists(used) { // a server announces its own certificate
		return
	}
	next := issuanceOf(c)
	added := g.addUsed(next)
	if added {
		g.opt.FirstUse(shown(g.opt.Directory.Metadata(), next, g.opt.Wall()), from)
	}
}

// addUsed reports whether this call has added next to the list.
func (g *Guard) addUsed(next directory.Issuance) bool {
	g.listing.Lock()
	defer g.listing.Unlock()
	t := g.opt.Directory.Metadata()
	if t.Lists(next.Certificate()) {
		return false
	}
	entries, err := t.AddIssuance(next, g.opt.Wall())
	if err == nil {
		err = g.opt.Directory.Put(entries...)
	}
	if err != nil && !g.listFails {
		g.opt.Logger.Warn("a certificate is in use, but cannot be listed", "role", next.Role, "name", next.Name, "err", err)
	}
	g.listFails = err != nil
	return g.opt.Directory.Metadata().Lists(next.Certificate())
}

// Issued returns the cluster's list of certificates.
func (g *Guard) Issued(ctx context.Context) client.IssuedList {
	list := client.IssuedList{Certificates: []client.IssuedCertificate{}}
	if err := g.catchUp(ctx); err != nil {
		list.Incomplete = append(list.Incomplete, fmt.Sprintf("server %s may have missed certificates and revocations, because no majority of the servers answers", g.opt.ID))
	}
	t := g.opt.Directory.Metadata()
	for _, i := range t.Issuances() {
		list.Certificates = append(list.Certificates, shown(t, i, g.opt.Wall()))
	}
	if len(list.Certificates) >= directory.IssuancesMax {
		list.Incomplete = append(list.Incomplete, "the cluster's list of certificates is full, so it may lack newer ones")
	}
	slices.SortStableFunc(list.Certificates, func(a, b client.IssuedCertificate) int {
		return cmp.Or(client.ByNumber(a.Name, b.Name), a.Issued.Compare(b.Issued))
	})
	return list
}

// catchUp fetches the certificates and revocations that a majority knows.
func (g *Guard) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, g.opt.PeerTimeout)
	defer cancel()
	return g.opt.Directory.CatchUp(ctx, false)
}

func issuanceOf(c *x509.Certificate) directory.Issuance {
	return directory.IssuanceOf(describe(c), c.NotBefore, c.NotAfter, client.ProjectsOf(c))
}

// shown returns a listed certificate with the state that it has according to t.
func shown(t *directory.Metadata, i directory.Issuance, now time.Time) client.IssuedCertificate {
	life := client.CertificateStatus{Begins: i.Begins, Ends: i.Ends}
	c := client.IssuedCertificate{Name: i.Name, Role: i.Role, Projects: i.Projects, Serial: i.Serial, Issued: i.Issued, Ends: i.Ends, State: string(life.StateAt(now)), Archived: i.IsArchived()}
	if r := t.Revokes(i.Certificate()); t.Retires(i.Certificate()) {
		c.State = client.CauseRetired
	} else if r != nil {
		c.State = listed(*r).Cause
	}
	return c
}

// heldBy returns the listed certificates of the person or client with that name, except for expired and revoked ones.
func heldBy(t *directory.Metadata, name string, now time.Time) []directory.Issuance {
	return slices.DeleteFunc(t.Working(now), func(i directory.Issuance) bool { return i.Name != name })
}

// effectOf divides the working certificates of the holder that r names into those that r revokes, and the others.
func effectOf(t *directory.Metadata, r directory.Revocation, now time.Time) (revoked, remaining []client.IssuedCertificate) {
	after, _ := t.Merge(r.Entry())
	for _, i := range heldBy(t, r.Name, now) {
		if after.Revokes(i.Certificate()) != nil {
			revoked = append(revoked, shown(after, i, now))
		} else {
			remaining = append(remaining, shown(after, i, now))
		}
	}
	return revoked, remaining
}

// LastDeparture returns the latest revocation by name of a holder who may have been an admin, or zero. It first asks the
// other servers, as far as they answer.
func (g *Guard) LastDeparture(ctx context.Context) (last directory.Revocation) {
	_ = g.catchUp(ctx)
	t := g.opt.Directory.Metadata()
	isAdmin := map[string]bool{}
	for _, i := range t.Issuances() {
		isAdmin[i.Name] = isAdmin[i.Name] || i.Role == client.HolderAdmin
	}
	for _, r := range t.Revocations() {
		admin, known := isAdmin[r.Name]
		if (r.Role == client.HolderAdmin || r.Role == "" && (admin || !known)) && r.Until.After(last.Until) {
			last = r
		}
	}
	return last
}

// AuditArguments describes a certificate for the audit trail.
func AuditArguments(c client.IssuedCertificate) map[string]string {
	args := map[string]string{"name": c.Name, "role": c.Role, "certificate": c.Serial, "ends": c.Ends.Format(time.DateOnly)}
	if len(c.Projects) > 0 {
		args["projects"] = strings.Join(c.Projects, ",")
	}
	for name, text := range args {
		args[name] = plain.Cut(text, argumentBytesMax)
	}
	return args
}
