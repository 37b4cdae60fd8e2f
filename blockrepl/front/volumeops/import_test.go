package volumeops_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/volumeops"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestServerBeginsAndFinishesAnImport(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		ctx, begin := t.Context(), volumeops.BeginImport.Via(a)
		q := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}
		c.Must(a.Create(ctx, "other.partial", q))
		first, err := begin(ctx, "vm", q)
		c.Must(first, err)
		time.Sleep(time.Second)
		c.WantCause(client.CauseExists)(begin(ctx, "db", q))
		c.WantCause(client.CauseExists)(begin(ctx, "other", q))
		c.WantCause(client.CauseInvalid)(begin(ctx, "vm.partial", q))
		second, err := begin(ctx, "vm", q)
		if err != nil || first.Restarted || !second.Restarted || second.Volume != "vm.partial" {
			t.Fatalf("got %+v and %+v, %v; want the second import to replace the first", first, second, err)
		}
		time.Sleep(time.Second)

		finish := func(name, uuid string) (client.RenameReport, error) {
			return volumeops.FinishImport.Via(a.ByID(uuid))(ctx, name, volumeops.FinishImportRequest{Receipt: client.ImportReceipt(uuid)})
		}
		c.WantCause(client.CauseInvalid)(finish("vm", second.UUID))
		c.WantCause(client.CauseInvalid)(finish("vm.partial", ""))
		if _, err := finish("vm.partial", first.UUID); err == nil {
			t.Fatal("the first import has finished the second")
		}
		c.WantCause(client.CauseInvalid)(volumeops.FinishImport.Via(a.ByID(second.UUID))(ctx, "vm.partial", volumeops.FinishImportRequest{}))
		c.Must(finish("vm.partial", second.UUID))
		time.Sleep(time.Second)
		if list, err := a.VolumesOf(ctx, "vm"); err != nil || len(list.Volumes) != 1 || list.Volumes[0].Label != "" {
			t.Errorf("got %+v, %v; want vm without a label", list.Volumes, err)
		}
	})
}

// Bug: finish-import published a half-made clone, and renamed any volume whose uuid it got.
func TestOnlyAnUnfinishedImportIsFinished(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		ctx := t.Context()
		q := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}
		clone, err := a.Create(ctx, "clone.partial", q)
		c.Must(clone, err)
		vm, err := volumeops.Importer{Steps: a}.Begin(ctx, "vm", q)
		c.Must(vm, err)
		time.Sleep(time.Second)
		for name, uuid := range map[string]string{"clone.partial": clone.UUID, "new.partial": db.UUID, "other.partial": vm.UUID} {
			c.WantCause(client.CauseState)(volumeops.FinishImport.Via(a.ByID(uuid))(ctx, name, volumeops.FinishImportRequest{Receipt: client.ImportReceipt(uuid)}))
		}
		c.Must(volumeops.Importer{Steps: a.ByID(vm.UUID)}.Finish(ctx, "vm.partial", volumeops.FinishImportRequest{}))
	})
}
