package commands

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// answeringAs starts a server that answers every request with its status.
func answeringAs(t *testing.T, cluster, id string) client.Addr {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(client.Status{Cluster: cluster, Server: id})
	}))
	t.Cleanup(s.Close)
	return client.Addr(s.Listener.Addr().String())
}

func TestUnnamedServerStandsInOnlyIfItBelongsToDev(t *testing.T) {
	dead := client.Addr("unix:" + filepath.Join(t.TempDir(), "none"))
	foreign := answeringAs(t, "production", "b")
	dev := answeringAs(t, devCluster, "c")
	a := client.FirstOf(client.New(dead), onlyIfDev(foreign), onlyIfDev(dev))
	defer a.Close()
	if st, err := a.Status(t.Context()); err != nil || st.Server != "c" {
		t.Errorf("got server %q, %v", st.Server, err)
	}
	if _, err := client.FirstOf(client.New(dead), onlyIfDev(foreign)).Status(t.Context()); err == nil || !strings.Contains(err.Error(), string(dead)) {
		t.Errorf("got %v, want the failure of the first server", err)
	}
}
