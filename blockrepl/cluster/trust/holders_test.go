package trust

import (
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// lasting is like issued, for a certificate that expires in a year.
func lasting(role, name string, after time.Duration) *x509.Certificate {
	c := issued(role, name, after)
	c.NotAfter = time.Now().Add(year)
	return c
}

func listEntry(c *x509.Certificate) directory.Entry { return directory.EntryOf(issuanceOf(c)) }

func TestOnlyTheFirstUseOfAnUnlistedCertificateIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		reported := make(chan string, 100)
		g.opt.FirstUse = func(c client.IssuedCertificate, from string) { reported <- c.Name + " from " + from }
		offline, registered := lasting("admin", "ann", 0), lasting("client", "db", 0)
		_, planned := g.Register(t.Context(), offline, true)
		_, err := g.Register(t.Context(), registered, false)
		if err := errors.Join(planned, err); err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		for _, c := range slices.Repeat([]*x509.Certificate{offline, registered, nil, lasting("server", "b", 0), lasting(doorRole, "w", 0)}, 8) {
			all.Go(func() { g.NoteUse(c, "here") })
		}
		all.Wait()
		if n := len(reported); n != 1 || <-reported != "ann from here" {
			t.Errorf("got %d first uses, want only that of ann", n)
		}
		if list := g.Issued(t.Context()); len(list.Certificates) != 2 || list.Incomplete != nil {
			t.Errorf("got %+v, want ann and db", list)
		}
		d.linked = time.Now().Add(time.Hour)
		if list := g.Issued(t.Context()); len(list.Incomplete) != 1 {
			t.Errorf("without a majority: got %+v, want a warning", list)
		}
	})
}

func TestRevocationSaysWhatItEndsAndWhatRemains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		admin := lasting("admin", "ann", 30*time.Minute) // the CA's clock is ahead
		d.missed = []directory.Entry{listEntry(lasting("operator", "ann", 0)), listEntry(admin), listEntry(lasting("admin", "eve", 0)),
			listEntry(issued("view", "ann", 0))} // this one has expired
		r, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "ann", Role: "operator"})
		if err != nil || r.Unseen || len(r.Revoked) != 1 || len(r.Remaining) != 1 || r.Remaining[0].Role != "admin" {
			t.Errorf("one role: got %+v, %v", r, err)
		}
		r, err = g.Revoke(t.Context(), &client.RevokeRequest{Name: "ann"})
		if err != nil || len(r.Revoked) != 1 || r.Revoked[0].State != client.CauseRevoked || r.Remaining != nil || g.Check(admin) == nil {
			t.Errorf("all roles: got %+v, %v", r, err)
		}
	})
}

func TestRevocationOfAServerReportsAPersonOfThatName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t, 0)
		d.missed = []directory.Entry{listEntry(lasting("admin", "b", 0))}
		r, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "b"})
		if err != nil || r.Revocation.Role != directory.ServerRole || len(r.Remaining) != 1 {
			t.Errorf("got %+v, %v", r, err)
		}
	})
}

func TestConfirmFindsARevocationThatThisServerMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		ann := issued("admin", "ann", 0)
		d.linked, d.missed = time.Now().Add(time.Hour), []directory.Entry{directory.Revocation{Name: "ann", Until: time.Now()}.Entry()}
		if alone, forced := g.Confirm(t.Context(), ann, false), g.Confirm(t.Context(), ann, true); alone == nil || forced != nil {
			t.Errorf("without a majority: got %v, and %v by force", alone, forced)
		}
		d.linked = time.Time{}
		if _, refused := errors.AsType[*RefusedError](g.Confirm(t.Context(), ann, true)); !refused {
			t.Error("the revoked certificate is confirmed")
		}
	})
}
