package daemon

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestCertificatePermissions(t *testing.T) {
	admin, view := client.Holder{Cluster: "lab", Role: client.HolderAdmin, Name: "eve"}, client.Holder{Cluster: "lab", Role: client.HolderView, Name: "wall"}
	for _, tt := range []struct {
		holder  client.Holder
		request string
		want    string // "": it may
	}{
		{admin, "POST /v1/volumes/vol0/forget", ""},
		{admin, "GET /debug/pprof/profile", ""},
		{admin, "GET /v1/volumes/vol0/journal?data=1", ""},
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
		{client.Holder{Cluster: "lab", Role: "door", Name: "e"}, "GET /v1/status", "of a door"},
		{client.Holder{Cluster: "lab", Role: "door", Name: "e"}, "POST " + installPath, "of a door"},
	} {
		method, path, _ := strings.Cut(tt.request, " ")
		why, way := authorize("lab", tt.holder, httptest.NewRequest(method, path, nil))
		if (tt.want == "") != (why == "") || !strings.Contains(why, tt.want) || (why != "") != (way != "") {
			t.Errorf("%v, %s: %q, %q, want %q", tt.holder, tt.request, why, way, tt.want)
		}
	}
}
