package docker

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// hidingCluster lists no volume, and refuses every change. Of its silent servers, only b may have unlisted volumes.
type hidingCluster struct{}

func (hidingCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Method == http.MethodGet {
		w.WriteString(`{"servers":[{"server":"a","answers":true},{"server":"b"},{"server":"c","listed":true},{"server":"d","door":true}]}`)
	} else {
		w.WriteHeader(http.StatusConflict)
	}
	return w.Result(), nil
}

func TestNoVolumeIsCreatedWhileSilentServersMayHideItsName(t *testing.T) {
	p := newHost(t, Options{Admin: client.NewWithTransport("test", hidingCluster{}), Log: slog.New(slog.DiscardHandler)})
	for copies, hidden := range map[string]bool{"copies=1": true, "copies=2": false} {
		err := create(p, "data", "size=16MiB", copies)
		if err == nil || strings.Contains(err.Error(), "start or retire these: b") != hidden {
			t.Errorf("%s: got %v; want a refusal that names b: %t", copies, err, hidden)
		}
	}
}
