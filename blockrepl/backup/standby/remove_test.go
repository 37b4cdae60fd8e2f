package standby_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestBackupsOfASourceStayUntilItsStandbyIsActivated(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		q := client.RemoveBackupRequest{Volume: a.volume("db").UUID().String(), Cluster: a.Servers[0].Cluster(), AcceptLoss: true}
		_, err := b.operator().RemoveBackup(w.t.Context(), q)
		wantRefusal(w.t, "backup remove of a living source", err, "still exists in another cluster")
		a.faults(storeGone)
		time.Sleep(11 * time.Minute) // virtual time
		_, err = b.operator().RemoveBackup(w.t.Context(), q)
		wantRefusal(w.t, "backup remove", err, "the standby db follows")

		b.activate(client.ActivateRequest{All: true})
		b.awaitArchived("db")
		b.must(b.operator().RemoveBackup(w.t.Context(), q))
		b.want("db", "", row(1))
		list, err := b.operator().Archives(w.t.Context(), client.ArchivePlace{}, "db")
		if v := list.Volumes; err != nil || len(v) != 1 || len(v[0].Spans) != 1 || v[0].Continues == nil || v[0].Continues.UUID != q.Volume {
			w.t.Errorf("got %+v, %v; want only the successor", list, err)
		}
	})
}
