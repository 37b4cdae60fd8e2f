package commands

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// blankCopy answers as a server that is about to get a copy of db.
type blankCopy struct{}

func (blankCopy) RoundTrip(r *http.Request) (*http.Response, error) {
	var answer any = client.Status{Server: "d", Volumes: []client.VolumeStatus{{Name: "db", Archive: &client.ArchiveStatus{Unused: true}}}}
	if r.URL.Path == "/v1/volumes" {
		answer = client.VolumeList{Volumes: []client.VolumeLine{{Name: "db"}}}
	}
	rec := httptest.NewRecorder()
	answering(answer)(rec, r)
	return rec.Result(), nil
}

// Bug: the command waited for number 0 there. If the copy went away, it asked again and again without a pause.
func TestBackupWaitDoesNotGoByABlankCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		env := Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return blankCopy{} }}
		if code := Run(t.Context(), strings.Fields("backup wait db --timeout 1m"), env); code != term.ExitUnhealthy || !strings.Contains(out.String(), "does not know its master") {
			t.Errorf("exit %d: %s", code, &out)
		}
	})
}
