package commands

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestConfirmedRollbackGoesToTheMomentThatWasShown(t *testing.T) {
	for _, retaken := range []bool{false, true} {
		to, asked := client.Bookmark{Name: "monday", Seq: 5, Servers: []string{"a"}}, ""
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			asked = r.URL.Query().Get(client.UUIDParameter)
			_ = json.NewEncoder(w).Encode(client.RollbackReport{UUID: "u", To: to}) // the client reports a failure
		}))
		q := client.RollbackRequest{To: "-15m", DryRun: true}
		err := confirmRollback(t.Context(), client.New(client.Addr(server.Listener.Addr().String())), "vol0", &q, func(*client.RollbackReport) error {
			if retaken {
				to.Seq++
			}
			return nil
		})
		server.Close()
		if (err != nil) != retaken || q.To != "monday" || asked != "u" {
			t.Errorf("snapshot taken again %v: to %q, uuid %q, %v", retaken, q.To, asked, err)
		}
	}
}
