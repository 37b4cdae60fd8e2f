package admin_test

import (
	"context"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The route shares its request with restore jobs, where this override needs an admin.
func TestAttendedRestoreRefusesNoMajority(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		for sender, ctx := range map[string]context.Context{"an operator": w.shop, "an admin": t.Context()} {
			q := client.RestoreJobRequest{Source: "shop-db", NoMajority: true}
			_, err := w.Operator(0).RestoreBackup(ctx, "shop-new", q, func(client.RestoreUpdate) {})
			if err == nil || !strings.Contains(err.Error(), "no_majority need a job") {
				t.Errorf("%s gets %v, want a refusal of the field", sender, err)
			}
		}
	})
}
