package admin_test

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The route shares its request with restore jobs, and must not ignore a field that only a job serves.
func TestAttendedRestoreRefusesNoMajority(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		q := client.RestoreJobRequest{Source: "shop-db", NoMajority: true}
		_, err := w.Operator(0).RestoreBackup(t.Context(), "shop-new", q, func(client.RestoreUpdate) {})
		if err == nil || !strings.Contains(err.Error(), "no_majority need a job") {
			t.Errorf("an admin gets %v, want a refusal of the field", err)
		}
		_, err = w.Operator(0).RestoreBackup(w.shop, "shop-new", q, func(client.RestoreUpdate) {})
		if !client.IsRefusal(err) {
			t.Errorf("an operator gets %v, want a refusal", err)
		}
	})
}
