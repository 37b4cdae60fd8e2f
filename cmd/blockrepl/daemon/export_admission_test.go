package daemon

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

func TestPermissionChangeDuringOpenApplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules := func(access string) permissions {
			return newPermissions([]config.Permission{{Name: "db1", Access: access}})
		}
		a := newAdmission(rules(config.AccessReadWrite))
		r := &door.Request{TLSName: "db1", Export: client.ExportName{Volume: "vol0"}}
		writer, reader := &session{Request: r, writes: true}, &session{Request: r}
		ctx, disconnect := context.WithCancel(t.Context())
		defer disconnect()
		if writes, ok := a.mayOpen(writer.Request); !writes || !ok || a.enter(ctx, writer) != nil {
			t.Fatal("the writer is rejected")
		}
		if got := a.change(rules(config.AccessReadOnly)); len(got) != 1 || got[0] != writer {
			t.Errorf("revoked: %v, want the writer", got)
		}
		if a.enter(ctx, writer) == nil {
			t.Error("a writer enters that was permitted before the change only")
		}
		if err := a.enter(ctx, reader); err != nil {
			t.Errorf("the reader is rejected: %v", err)
		}
		disconnect()
		synctest.Wait()
		if got := a.list(); len(got) != 0 {
			t.Errorf("sessions after all connections have ended: %v", got)
		}
	})
}
