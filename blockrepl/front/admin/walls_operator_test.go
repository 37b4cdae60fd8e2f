package admin_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
)

// Bug: the job tested the options with a name outside the project, and so failed if a partial volume existed.
func TestOperatorResumesARestoreThatFillsTheQuota(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		a := w.Operator(1)
		names := []string{"shop-blank", "shop-filled"}
		for _, name := range names {
			w.create(w.shop, name)
		}
		time.Sleep(time.Minute) // the archive catches up
		w.Must(a.SetProject(t.Context(), "shop", client.ProjectRequest{SizeBytes: new(int64(2 << 20)), Volumes: new(int64(2))}))
		for _, name := range names {
			w.Must(a.Remove(w.shop, name, client.RemoveRequest{}))
			w.Must(a.Create(w.shop, name+client.PartialSuffix, client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
		}
		time.Sleep(time.Minute)
		w.Must(w.Operator(0).FromArchive(w.shop, "shop-filled.partial", client.FromArchiveRequest{Volume: "shop-filled"}))
		for _, name := range names {
			w.restoreAll(w.shop, name)
		}
		w.WantDay(0, "shop-filled", "monday")
	})
}

func TestOperatorCannotDeleteAFormerCopy(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		b := w.Operator(1)
		made, err := b.Create(w.shop, "shop-db", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}})
		if err != nil {
			t.Fatal(err)
		}
		w.PutDay("shop-db", "monday", "snap")
		w.Must(w.Operator(0).Member(t.Context(), "shop-db", client.MemberRequest{Server: "b", Yes: true}))
		time.Sleep(time.Minute) // server b learns that it has left the volume
		w.Must(w.Servers[1].Lifecycle().RemoveWith(t.Context(), lifecycle.Removal{Name: "shop-db", Copy: true}))
		former := "shop-db~" + made.UUID[:8]
		_, err = b.Remove(w.shop, former, client.RemoveRequest{})
		if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeNotFound {
			t.Errorf("the removal of %s gives %v, want that there is no such volume", former, err)
		}
		list, err := b.Volumes(t.Context())
		if !slices.ContainsFunc(list.Removed, func(k client.KeptVolume) bool { return k.Name == former && k.Copy }) {
			t.Errorf("the former copy is gone: %+v, %v", list, err)
		}
		w.WantDay(0, "shop-db", "monday")
	})
}

func TestOnlyAnAdminNamesACordonedServer(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		a, refused := w.Operator(0), w.refusedFor(client.CauseState)
		w.create(w.shop, "shop-db")
		w.Must(a.Cordon(t.Context(), client.CordonRequest{Servers: []string{"b"}}))
		onB := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"b"}}
		refused(a.Create(w.shop, "shop-new", onB))
		refused(a.Create(w.shop, "shop-new", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}, Async: []string{"b"}, DryRun: true}))
		refused(a.Clone(w.shop, "shop-db", client.CloneRequest{At: "snap", To: "shop-new", Servers: []string{"b"}}, nil))
		w.Must(a.Clone(w.shop, "shop-db", client.CloneRequest{At: "snap", To: "shop-copy"}, nil))
		w.Must(a.Create(t.Context(), "shop-new", onB))
	})
}
