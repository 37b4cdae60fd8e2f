package daemon

import (
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestCertificatePermissions(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		admitted := func(w http.ResponseWriter, _ *http.Request, _ *admin.Request) bool {
			w.WriteHeader(http.StatusNoContent)
			return true
		}
		checkCertificatePermissions(t, admin.New(c.Servers[0], admin.Options{Intercept: admitted}, plugs.All()...))
	})
}

func checkCertificatePermissions(t *testing.T, api *admin.API) {
	eve, view := client.Holder{Cluster: "lab", Role: client.HolderAdmin, Name: "eve"}, client.Holder{Cluster: "lab", Role: client.HolderView, Name: "wall"}
	for _, tt := range []struct {
		holder  client.Holder
		request string
		want    string // "": it may
	}{
		{eve, "POST /v1/volumes/vol0/forget", ""},
		{eve, "GET /debug/pprof/profile", ""},
		{eve, "GET /v1/volumes/vol0/journal?data=1", ""},
		{view, "GET /v1/status?cluster=1", ""},
		{view, "GET /v1/volumes/vol0/journal", ""},
		{view, "POST /v1/volumes/vol0/forget", "for viewing only"},
		{view, "PUT /v1/status", "for viewing only"},
		{view, "POST /v1/servers/b/volumes/vol0/forget", "for viewing only"},
		{view, "GET /v1/servers/b/volumes/vol0/journal/info", ""},
		{view, "GET /metrics", ""},
		{view, "GET /v1/volumes/vol0/bookmarks?at=-15m", ""},
		{view, "GET /v1/volumes/vol0/diff?from=monday", ""},
		{view, "GET /v1/volumes/vol0/presence?uuid=", ""},
		{view, "GET /v1/moves?from=b", ""},
		{view, "GET /v1/servers/b/archive?volume=vol0", ""},
		{view, "GET /v1/archive/verify?volume=vol0", ""},
		{view, "GET /v1/archive/verify?volume=vol0&data=", "and no more"},
		{view, "GET /v1/archive?url=file:///elsewhere", "and no more"},
		{view, "GET /v1/servers/b/archive?key=/elsewhere", "and no more"},
		{view, "GET /v1/volumes/vol0/past?seq=1&off=0&len=512", "and no more"},
		{view, "GET /v1/volumes/vol0/journal?data=1", "and no more"},
		{view, "GET /v1/servers/b/volumes/vol0/journal?raw=1", "and no more"},
		{view, "GET /v1/servers/b/volumes/vol0/journal%3Fdata=1", "and no more"},
		{view, "GET /debug/pprof/heap", "and no more"},
		{client.Holder{Cluster: "lab", Role: client.HolderClient, Name: "db1"}, "GET /v1/status", "of a client"},
		{client.Holder{Cluster: "lab", Role: client.HolderServer, Name: "b"}, "GET /v1/status", "of a server"},
		{client.Holder{Cluster: "other", Role: client.HolderAdmin, Name: "eve"}, "GET /v1/status", "for cluster other"},
		{client.Holder{}, "GET /v1/status", "of a stranger"},
		{client.Holder{}, "POST " + client.JoinPath, ""},
		{client.Holder{}, "GET /healthz", ""},
		{client.Holder{}, "POST /v1/servers/b/join", "of a stranger"},
		{client.Holder{Cluster: "lab", Role: client.HolderServer, Name: "b"}, "POST " + installPath, ""},
		{client.Holder{Cluster: "lab", Role: client.HolderServer, Name: "b"}, "POST /v1/servers/c/certificate/install", "of a server"},
		{client.Holder{Cluster: "lab", Role: client.HolderServer, Name: "b"}, "POST /v1/certificates/c/install", "of a server"},
		{view, "GET /v1/servers/b/servers/c/status", "and no more"},
		{view, "GET /", ""},
		{view, "GET /v1/jobs", ""},
		{client.Holder{Cluster: "lab", Role: "door", Name: "e"}, "GET /v1/status", "of a door"},
		{client.Holder{Cluster: "lab", Role: "door", Name: "e"}, "POST " + installPath, "of a door"},
	} {
		method, path, _ := strings.Cut(tt.request, " ")
		id, denial := identityOf("lab", tt.holder, nil)
		ctx := admin.WithDenial(access.With(t.Context(), id), denial)
		answer := httptest.NewRecorder()
		api.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, method, path, nil))
		var refusal client.CommandError
		if answer.Code != http.StatusNoContent {
			if err := json.Unmarshal(answer.Body.Bytes(), &refusal); err != nil || answer.Code != http.StatusForbidden {
				t.Fatalf("%v, %s: status %d, %v", tt.holder, tt.request, answer.Code, err)
			}
		}
		why, way := refusal.Text, refusal.Next
		if (tt.want == "") != (why == "") || !strings.Contains(why, tt.want) || (why != "") != (way != "") {
			t.Errorf("%v, %s: %q, %q, want %q", tt.holder, tt.request, why, way, tt.want)
		}
	}
}

func TestAdminAddressNamesTheLocalUser(t *testing.T) {
	for network, addr := range map[string]string{"unix": filepath.Join(t.TempDir(), "admin"), "tcp": "127.0.0.1:0"} {
		ln, err := net.Listen(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		s := newLocalServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			id, _ := access.From(r.Context())
			operation.Answer(w, id)
		}), nil)
		go s.Serve(ln)
		defer s.Close()
		at := client.Addr(strings.TrimPrefix(network+":", "tcp:") + ln.Addr().String())
		body, err := client.New(at).Get(t.Context(), "/v1/status")
		if err != nil {
			t.Fatal(err)
		}
		defer body.Close()
		var id access.Identity
		err = json.NewDecoder(body).Decode(&id)
		if err != nil || id.Kind != access.LocalUser || id.UID != os.Getuid() || id.Name == "" || id.Role != access.Admin || id.From == "" {
			t.Errorf("%s: got %+v, %v; want this user as an admin", at, id, err)
		}
	}
}

func TestOperatorsCannotUseUpTheAdminsConnections(t *testing.T) {
	d := newRemoteListener()
	conn := func(role, name string) remoteConn {
		return remoteConn{holder: client.Holder{Cluster: "lab", Role: role, Name: name}}
	}
	wantRoom := func(c remoteConn, want int) {
		t.Helper()
		got := 0
		for got <= want && d.enter(c) {
			got++
		}
		if got != want {
			t.Errorf("%v opens %d connections, want %d", c.holder, got, want)
		}
	}
	ann := conn(client.HolderOperator, "ann")
	bob := conn(client.HolderOperator, "bob")
	wantRoom(ann, remoteShareMax)
	wantRoom(conn(client.HolderView, "wall"), remoteShareMax)
	wantRoom(remoteConn{}, remoteShareMax)
	wantRoom(bob, 0)
	wantRoom(conn(client.HolderAdmin, "eve"), remoteShareMax)
	wantRoom(conn(client.HolderServer, "b"), 0)
	d.server("lab", nil, nil).ConnState(ann, http.StateClosed)
	wantRoom(bob, 1)

	d = newRemoteListener()
	of := func(project string, c remoteConn) remoteConn {
		c.cert = &x509.Certificate{URIs: c.holder.URLs([]string{project})}
		return c
	}
	wantRoom(of("ci", ann), remoteShareMax)
	wantRoom(of("ci", bob), remoteOthersMax/2-remoteShareMax)
	wantRoom(of("shop", conn(client.HolderOperator, "eve")), remoteOthersMax/4)
}
