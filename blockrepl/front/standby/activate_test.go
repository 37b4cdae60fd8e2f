package standby_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive/archivetest"
)

func TestActivationNamesAVolumeThatTheListsHide(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		time.Sleep(time.Hour)
		b.faults(archivetest.Faults{ListLag: 10 * time.Minute})
		time.Sleep(time.Minute)
		a.create("web", 1<<20)
		a.put("web", 2, 0)
		time.Sleep(time.Minute)
		a.killAll()
		r, err := b.operator().Activate(w.t.Context(), client.ActivateRequest{All: true})
		if err != nil || len(r.Volumes) != 2 || r.Volumes[0].Failure != "" || r.Volumes[1].Failure == "" || !strings.Contains(fmt.Sprint(r.Warnings), "lists lag, and do not show web") {
			w.t.Fatalf("activation: %+v, %v", r, err)
		}
		b.faults(archivetest.Faults{})
		b.activate(client.ActivateRequest{All: true})
		b.want("web", "", row(2))
	})
}
