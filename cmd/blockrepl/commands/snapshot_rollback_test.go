package commands

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

func TestConfirmedRollbackGoesToTheMomentThatWasShown(t *testing.T) {
	for _, retaken := range []bool{false, true} {
		to, asked, rolledBack := client.Snapshot{Name: "monday", Seq: 5, Servers: []string{"a"}}, "", false
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			asked = r.URL.Query().Get(client.UUIDParameter)
			var q client.RollbackRequest
			if err := json.NewDecoder(r.Body).Decode(&q); err != nil || to.CheckShown(q.To, q.ToSeq) != nil {
				operation.AnswerError(w, http.StatusConflict, client.CommandError{Code: client.CodeRefused, Text: "another moment"})
				return
			}
			rolledBack = rolledBack || !q.DryRun
			operation.Answer(w, client.VolumeJob{Rollback: &client.RollbackReport{UUID: "u", To: to}})
		}))
		a := client.New(client.Addr(server.Listener.Addr().String()))
		q := client.RollbackRequest{To: "-15m", DryRun: true}
		err := confirmRollback(t.Context(), a, "vol0", &q, func(*client.RollbackReport) error {
			if retaken {
				to.Seq++
			}
			return nil
		})
		if err == nil {
			q.DryRun = false
			_, err = a.Rollback(t.Context(), "vol0", q)
		}
		server.Close()
		if (err != nil) != retaken || rolledBack == retaken || q.To != "monday" || asked != "u" {
			t.Errorf("snapshot taken again %v: rolled back %v, to %q, uuid %q, %v", retaken, rolledBack, q.To, asked, err)
		}
	}
}
