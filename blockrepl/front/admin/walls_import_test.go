package admin_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/volumeops"
)

func TestOperatorImportsOnlyWithinTheProject(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		a := w.Operator(1)
		begin := volumeops.BeginImport.Via(a)
		q := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}
		made, err := begin(w.shop, "shop-vm", q)
		w.Must(made, err)
		time.Sleep(time.Second)
		w.WantCause(client.CauseForbidden)(begin(w.blog, "shop-vm", q))
		q.IgnoreSpace = true
		w.WantCause(client.CauseForbidden)(begin(w.shop, "shop-big", q))

		finish := volumeops.FinishImport.Via(a.ByID(made.UUID))
		options := volumeops.FinishImportRequest{Receipt: client.ImportReceipt(made.UUID)}
		w.WantCause(client.CauseNotFound)(finish(w.blog, "blog-vm.partial", options))
		w.WantCause(client.CauseInvalid)(volumeops.FinishImport.Via(a)(w.shop, made.Volume, options))
		w.WantCause(client.CauseForbidden)(finish(w.shop, made.Volume, volumeops.FinishImportRequest{NoMajority: true}))
		w.Must(finish(w.shop, made.Volume, options))
	})
}
