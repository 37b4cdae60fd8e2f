package daemon

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

// abortable is a client that notes why its connection was closed.
type abortable struct{ why chan error }

func (abortable) Gone() bool        { return false }
func (c abortable) Abort(err error) { c.why <- err }

func TestClientOfAProjectOpensOnlyItsVolumes(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		ctx := t.Context()
		root := c.Operator(0)
		projects := []directory.Project{{ID: "00000000000000a1", Name: "shop", Patterns: access.Patterns{"shop-*"}}}
		c.Must(nil, c.Servers[0].Directory().Commit(ctx, false, directory.ProjectList{Version: directory.Ballot{Number: 1}, Projects: projects}.Entry()))
		c.Must(root.Create(ctx, "shop-db", client.CreateRequest{SizeBytes: 1 << 20}))
		tables := []config.Permission{{Name: "by-table", Projects: []string{"shop"}}, {Name: "by-certificate"}}
		e := newExports(c.Servers[0], newAdmission(newPermissions(tables)), config.Default, slog.New(slog.DiscardHandler))
		e.admission.followProjects(c.Servers[0], slog.New(slog.DiscardHandler))

		certificate := &x509.Certificate{SerialNumber: big.NewInt(1), URIs: client.Holder{Cluster: "lab", Role: client.HolderClient, Name: "by-certificate"}.URLs([]string{"shop"})}
		for _, who := range []*nbd.Client{{TLSName: "by-table"}, {TLSName: "by-certificate", TLSCert: certificate}} {
			if names, err := e.List(ctx, who); err != nil || !slices.Equal(names, []string{"shop-db"}) {
				t.Errorf("%s lists %q, %v", who.TLSName, names, err)
			}
			for _, name := range []string{"shop-db", ""} {
				if info, err := e.Describe(ctx, who, name); err != nil || info.Name != "shop-db" {
					t.Errorf("%s, export %q: got %q, %v", who.TLSName, name, info.Name, err)
				}
			}
			_, foreign := e.Describe(ctx, who, c.Volume.Name)
			_, absent := e.Describe(ctx, who, "shop-none")
			if !errors.Is(foreign, nbd.ErrUnknownExport) || strings.ReplaceAll(foreign.Error(), c.Volume.Name, "shop-none") != absent.Error() {
				t.Errorf("%s: a foreign volume gives %v, and one that does not exist gives %v", who.TLSName, foreign, absent)
			}
			if _, err := e.Describe(ctx, who, "shop-db?backup"); err == nil || !strings.Contains(err.Error(), "may read all volumes") {
				t.Errorf("%s opens a backup: %v", who.TLSName, err)
			}
		}

		// A member checks the volume that a door's request means, and not only its name.
		viaDoor := &door.Request{Export: client.ExportName{Volume: "shop-db"}, ID: c.Vol(0).UUID(), TLSName: "by-certificate", Projects: []string{"shop"}}
		if _, _, err := e.find(viaDoor); !errors.Is(err, nbd.ErrUnknownExport) {
			t.Errorf("an own name with a foreign uuid: got %v", err)
		}

		viaDoor.ID = c.Servers[0].Volume("shop-db").UUID()
		connected := abortable{make(chan error, 1)}
		c.Must(nil, e.admission.enter(ctx, &session{Request: viaDoor, client: connected}))
		c.Must(root.Rename(ctx, "shop-db", client.RenameRequest{To: "other-db"}))
		synctest.Wait()
		if len(connected.why) != 1 {
			t.Error("the connection stays open, although its volume has left the project")
		}
	})
}

func TestCertificateOfARemovedProjectOpensNoLaterOne(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		ctx := t.Context()
		root := c.Operator(0)
		e := newExports(c.Servers[0], newAdmission(nil), config.Default, slog.New(slog.DiscardHandler))
		issue := func() *x509.Certificate {
			defer time.Sleep(time.Second) // virtual time
			return &x509.Certificate{SerialNumber: serial.New(time.Now()), URIs: client.Holder{Cluster: "lab", Role: client.HolderOperator, Name: "ann"}.URLs([]string{"blog", "shop"})}
		}
		want := func(certificate *x509.Certificate, opensShop bool) {
			t.Helper()
			who := &nbd.Client{TLSName: "ann", TLSCert: certificate}
			names, _ := e.List(ctx, who)
			_, err := e.Describe(ctx, who, "shop-db")
			if !slices.Contains(names, "blog-db") || slices.Contains(names, "shop-db") != opensShop || (err == nil) != opensShop {
				t.Errorf("the client lists %q, and shop-db gives %v", names, err)
			}
			var sender access.Identity
			note := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { sender, _ = access.From(r.Context()) })
			from := context.WithValue(ctx, remoteKey{}, remoteConn{cert: certificate, holder: client.HolderOf(certificate)})
			certified("lab", c.Servers[0].Trust(), note).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(from, http.MethodGet, "/", nil))
			if !sender.Sees("blog") || sender.Sees("shop") != opensShop {
				t.Errorf("commands are sent for %+v", sender)
			}
		}
		createShop := func(id string) {
			c.Must(root.CreateProject(ctx, "shop", client.ProjectRequest{ID: id, Patterns: []string{"shop-*"}}))
		}
		removeShop := func() { c.Must(root.DeleteProject(ctx, "shop", client.RemoveProjectRequest{KeepVolumes: true})) }

		old := issue() // before its projects exist
		c.Must(root.CreateProject(ctx, "blog", client.ProjectRequest{Patterns: []string{"blog-*"}}))
		createShop("00000000000000a1")
		for _, name := range []string{"shop-db", "blog-db"} {
			c.Must(root.Create(ctx, name, client.CreateRequest{SizeBytes: 1 << 20}))
		}
		want(old, true)
		removeShop()
		createShop("00000000000000a1")
		want(old, true)
		removeShop()
		later := issue()
		createShop("")
		c.Must(root.SetProject(ctx, "shop", client.ProjectRequest{Patterns: []string{"shop-*", "cart-*"}}))
		want(old, false)
		want(later, true)
	})
}
