package volumeops_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

var safely client.ChangeFlags

// withVolume runs f with the volume db on the first three of four servers. a asks the fourth, which must forward.
func withVolume(t *testing.T, f func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource)) {
	servertest.InBubble(t, 4, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2, 3)
		c.AwaitHealthy(0, 1, 2, 3)
		c.AwaitLinks(0, 1, 2, 3)
		a := c.Operator(3)
		db, err := a.PutVolume(t.Context(), "db", client.VolumeResource{SizeBytes: new(int64(2 << 20)), Servers: []string{"a", "b", "c"}}, safely)
		c.Must(db, err)
		time.Sleep(time.Second)
		f(t, c, a, db)
	})
}

// wantVolume compares all but the volume's health, and the reports of a change.
func wantVolume(t *testing.T, a *client.Client, want client.VolumeResource) {
	t.Helper()
	time.Sleep(time.Second)
	got, err := a.GetVolume(t.Context(), want.Name)
	got.State, got.Created, got.Resized, got.Set, got.Renamed = want.State, want.Created, want.Resized, want.Set, want.Renamed
	if err != nil || !reflect.DeepEqual(got, want) {
		text, _ := json.Marshal([]client.VolumeResource{got, want})
		t.Errorf("got and want: %s, %v", text, err)
	}
}

func TestVolumeIsReadAsItWasWritten(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		ctx := t.Context()
		read := option.Of(&db)
		for _, name := range option.Names(option.Except(option.Image, option.Witnesses, option.Async)) {
			if read[name] == "" {
				t.Errorf("a volume is read without the option %s", name)
			}
		}
		c.Must(a.PatchVolume(ctx, "db", db, safely))
		wantVolume(t, a, db)

		next := db
		next.Name = "orders"
		next.SizeBytes = new(int64(4 << 20))
		option.Fill(&next, chosen)
		c.Must(a.PatchVolume(ctx, "db", next, client.ChangeFlags{DryRun: true}))
		wantVolume(t, a, db)
		answer, err := a.PatchVolume(ctx, "db", next, safely)
		c.Must(answer, err)
		wantVolume(t, a, next)
		wantVolume(t, a, answer)

		next.Name = "twin"
		c.Must(a.PutVolume(ctx, "twin", next, client.ChangeFlags{DryRun: true}))
		c.WantCause(client.CauseNotFound)(a.GetVolume(ctx, "twin"))
		twin, err := a.PutVolume(ctx, "twin", next, safely)
		c.Must(twin, err)
		next.UUID = twin.UUID
		wantVolume(t, a, next)
	})
}

func TestRefusedChangeOfAVolumeHasACauseAndNoEffect(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		ctx := t.Context()
		larger := new(int64(4 << 20))
		c.WantCause(client.CauseExists)(a.PutVolume(ctx, "db", client.VolumeResource{SizeBytes: larger}, safely))
		c.WantCause(client.CauseInvalid)(a.PutVolume(ctx, "sizeless", client.VolumeResource{}, safely))
		c.WantCause(client.CauseCannotShrink)(a.Resize(ctx, "db", client.ResizeRequest{SizeBytes: 1 << 20}))
		for cause, patches := range map[client.Cause][]client.VolumeResource{
			client.CauseCannotShrink: {{SizeBytes: new(int64(1 << 20)), Label: new("x")}},
			client.CauseExists:       {{SizeBytes: larger, Name: c.Volume.Name}},
			client.CauseInvalid: {{SizeBytes: larger, Shared: new(true)}, {Copies: new(int64(0))}, {Copies: new(int64(8))}, {Servers: []string{}},
				{KeepBytes: new(int64(4096))}, {OnDegraded: new("")}, {UUID: c.Vol(0).UUID().String()}},
		} {
			for _, patch := range patches {
				c.WantCause(cause)(a.PatchVolume(ctx, "db", patch, safely))
			}
		}
		c.ConnectTo(0, "db").Write(0, []byte("x"))
		c.WantCause(client.CauseInUse)(a.DeleteVolume(ctx, "db", safely))
		c.Must(a.DeleteVolume(ctx, "db", client.ChangeFlags{Disconnect: true, DryRun: true}))
		wantVolume(t, a, db)

		c.Must(a.DeleteVolume(ctx, "db", client.ChangeFlags{Disconnect: true}))
		c.WantCause(client.CauseNotFound)(a.DeleteVolume(ctx, "db", safely))
		c.WantCause(client.CauseInvalid)(a.DeleteVolume(ctx, "db~"+db.UUID[:8], safely))
		c.Must(a.PutVolume(ctx, "db", client.VolumeResource{SizeBytes: larger}, safely))
		c.WantCause(client.CauseNotFound)(a.ByID(db.UUID).DeleteVolume(ctx, "db", safely))
	})
}

func TestPatchDeletesAHistoryOnlyOnRequest(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		c.Must(a.PatchVolume(t.Context(), "db", client.VolumeResource{HistorySeconds: new(int64(3600))}, safely))
		time.Sleep(time.Second)
		c.WantCause(client.CauseNeedsOverride)(a.PatchVolume(t.Context(), "db", db, safely))
		c.Must(a.PatchVolume(t.Context(), "db", db, client.ChangeFlags{AcceptLoss: true}))
		wantVolume(t, a, db)
	})
}

func TestHeldSnapshotIsDeletedOnlyAfterItsRelease(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		ctx := t.Context()
		made, err := a.PutSnapshot(ctx, "db", "keep", client.SnapshotResource{Held: new(true)}, safely)
		c.Must(made, err)
		c.Must(a.PatchSnapshot(ctx, "db", "keep", client.SnapshotResource{}, safely))
		c.WantCause(client.CauseExists)(a.PutSnapshot(ctx, "db", "keep", made, safely))
		c.WantCause(client.CauseHeld)(a.DeleteSnapshot(ctx, "db", "keep", safely))

		c.Snapshot(0, "keep")
		group := client.GroupSnapshotRequest{Volumes: []string{c.Volume.Name, "db"}, Name: "keep", Remove: true}
		c.WantCause(client.CauseHeld)(a.GroupSnapshot(ctx, group))
		c.Must(a.GetSnapshot(ctx, c.Volume.Name, "keep"))
		if got, err := a.ListSnapshots(ctx, "db"); err != nil || !reflect.DeepEqual(got.Snapshots, []client.SnapshotResource{made}) {
			t.Errorf("got %+v, %v; want %+v", got, err, made)
		}

		c.Must(a.PatchSnapshot(ctx, "db", "keep", client.SnapshotResource{Held: new(false)}, safely))
		c.Must(a.DeleteSnapshot(ctx, "db", "keep", client.ChangeFlags{DryRun: true}))
		c.Must(a.DeleteSnapshot(ctx, "db", "keep", safely))
		c.WantCause(client.CauseNotFound)(a.GetSnapshot(ctx, "db", "keep"))
	})
}

// Bug: a slave listed a snapshot until it heard that the removal was committed.
func TestCopyInSyncListsNoSnapshotWhoseRemovalHasReturned(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.Must(a.PutVolume(t.Context(), "witnessed", client.VolumeResource{SizeBytes: new(int64(2 << 20)), Copies: new(int64(2))}, safely))
		time.Sleep(time.Second)
		for _, name := range []string{"db", "witnessed"} {
			for i := range 200 {
				c.Must(a.PutSnapshot(t.Context(), name, "brief", client.SnapshotResource{}, safely))
				c.Must(a.DeleteSnapshot(t.Context(), name, "brief", safely))
				c.WantCause(client.CauseNotFound)(c.Operator(i%4).GetSnapshot(t.Context(), name, "brief"))
			}
		}
	})
}

// Bug: a request without unless_held removed an admin's held snapshot.
func TestNoRequestRemovesAHeldSnapshot(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		ctx, held := t.Context(), c.WantCause(client.CauseHeld)
		remove := func(name string, asPlatform bool, want func(any, error)) {
			t.Helper()
			q := client.SnapshotRequest{Name: name, Remove: true, AsPlatform: asPlatform}
			want(a.Snapshot(ctx, "db", q))
			want(a.GroupSnapshot(ctx, client.GroupSnapshotRequest{Volumes: []string{"db"}, Name: name, Remove: true, AsPlatform: asPlatform}))
			want(server.SnapshotRoute.On("db", record.VolumeID{}).Command(ctx, c.Servers[3].Relay, c.Servers[0].ID(), q))
		}
		for _, name := range []string{"keep", "csi-kept"} {
			c.Must(a.PutSnapshot(ctx, "db", name, client.SnapshotResource{Held: new(true)}, safely))
			remove(name, false, held)
			remove(name, true, held)
			c.Must(a.GetSnapshot(ctx, "db", name))
		}
		c.Must(a.PatchSnapshot(ctx, "db", "csi-kept", client.SnapshotResource{Held: new(false)}, safely))
		remove("csi-kept", false, held)
		c.Must(a.DeleteSnapshot(ctx, "db", "csi-kept", client.ChangeFlags{AsPlatform: true}))
		c.WantCause(client.CauseNotFound)(a.GetSnapshot(ctx, "db", "csi-kept"))
	})
}

// Bug: `snapshot remove db@..` removed the volume, because the client followed the redirect to the clean path.
func TestNameLeadsToNoOtherResource(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		ctx, invalid := t.Context(), c.WantCause(client.CauseInvalid)
		invalid(a.Snapshot(ctx, "db", client.SnapshotRequest{Name: "..", Remove: true}))
		invalid(a.DeleteShare(ctx, ".", client.RemoveShareRequest{}))
		invalid(a.DeleteShare(ctx, "", client.RemoveShareRequest{}))
		wantVolume(t, a, db)
	})
}

func TestVolumeWithAHeldSnapshotIsDeletedOnlyOnRequest(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		ctx := t.Context()
		c.Must(a.PutSnapshot(ctx, "db", "keep", client.SnapshotResource{}, safely))
		c.Must(a.DeleteVolume(ctx, "db", client.ChangeFlags{DryRun: true}))
		c.Must(a.PatchSnapshot(ctx, "db", "keep", client.SnapshotResource{Held: new(true)}, safely))
		for _, flags := range []client.ChangeFlags{safely, {DryRun: true}, {Disconnect: true, NoMajority: true}} {
			c.WantCause(client.CauseHeld)(a.DeleteVolume(ctx, "db", flags))
		}
		wantVolume(t, a, db)
		c.WantCause(client.CauseHeld)(a.Remove(ctx, "db", client.RemoveRequest{}))
		c.WantCause(client.CauseHeld)(a.Remove(ctx, "db", client.RemoveRequest{AsPlatform: true}))
		c.Must(a.DeleteVolume(ctx, "db", client.ChangeFlags{AcceptLoss: true}))
		c.WantCause(client.CauseNotFound)(a.GetVolume(ctx, "db"))
	})
}

func TestIgnoranceIsNeverNotFound(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, db client.VolumeResource) {
		wantUnavailable := func(i int, paths ...string) {
			t.Helper()
			time.Sleep(time.Minute)
			for _, path := range paths {
				for _, method := range []string{http.MethodGet, http.MethodPatch, http.MethodDelete} {
					e, status := servertest.Ask[client.CommandError](t, c.Servers[i], method, "/v1/volumes/"+path, "")
					if status != http.StatusServiceUnavailable || e.Cause != client.CauseUnavailable {
						t.Errorf("%s %s: %d %+v", method, path, status, e)
					}
				}
			}
		}
		c.Must(a.PutVolume(t.Context(), "lone", client.VolumeResource{SizeBytes: db.SizeBytes, Servers: []string{"d"}}, safely))
		c.Kill(3)
		wantUnavailable(0, "lone", "lone/snapshots/none")
		c.WantCause(client.CauseNotFound)(c.Operator(0).GetVolume(t.Context(), "none"))
		c.Kill(1)
		c.Kill(2)
		wantUnavailable(0, "none", "db", "db?uuid="+db.UUID, "db/snapshots/none?uuid="+db.UUID)
		c.WantCause(client.CauseUnavailable)(c.Operator(0).PutVolume(t.Context(), "new", client.VolumeResource{SizeBytes: db.SizeBytes}, safely))
	})
}

func TestRollbackRefusesASnapshotThatWasTakenAgain(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		ctx := t.Context()
		c.PutDay("db", "monday", "last")
		shown, err := a.Rollback(ctx, "db", client.RollbackRequest{To: "last", DryRun: true})
		c.Must(shown, err)
		q := client.RollbackRequest{To: "last", ToSeq: shown.To.Seq, Disconnect: true}
		c.Must(a.Rollback(ctx, "db", q))
		c.Must(a.DeleteSnapshot(ctx, "db", "last", safely))
		c.Must(a.PutSnapshot(ctx, "db", "last", client.SnapshotResource{}, safely))
		c.WantCause(client.CauseState)(a.Rollback(ctx, "db", q))
	})
}

func TestOversizedBodyIsABadRequest(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *client.Client, _ client.VolumeResource) {
		for _, path := range []string{"/v1/bookmarks", "/v1/volumes/db/rollbacks", "/v1/volumes/db/clones?wait"} {
			e, status := servertest.Ask[client.CommandError](t, c.Servers[0], http.MethodPost, path, strings.Repeat(" ", operation.BodyMax+1))
			if status != http.StatusBadRequest || e.Code != client.CodeBadRequest || !strings.Contains(e.Text, "too large") {
				t.Errorf("%s: %d %+v", path, status, e)
			}
		}
	})
}

func TestResizeReconnectsTheClientsOfTheServerThatWasAsked(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		var got []string
		for _, s := range c.Servers {
			servertest.APIOf(s).Host().Reconnect = func(q client.ReconnectRequest) (none client.ReconnectReport) {
				got = append(got, fmt.Sprintf("%s %s %d", s.ID(), q.Volume, q.SizeBytes>>20))
				return none
			}
		}
		ctx := t.Context()
		c.WantCause(client.CauseCannotShrink)(a.Resize(ctx, "db", client.ResizeRequest{SizeBytes: 1 << 20}))
		c.Must(a.Resize(ctx, "db", client.ResizeRequest{SizeBytes: 3 << 20, DryRun: true}))
		c.Must(a.Resize(ctx, "db", client.ResizeRequest{SizeBytes: 4 << 20}))
		c.Must(a.PatchVolume(ctx, "db", client.VolumeResource{SizeBytes: new(int64(5 << 20))}, safely))
		c.Must(c.Operator(0).Resize(ctx, "db", client.ResizeRequest{SizeBytes: 6 << 20}))
		if want := []string{"d db 4", "d db 5", "a db 6"}; !reflect.DeepEqual(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestReadsWaitThroughAFailover(t *testing.T) {
	for dead := range 3 { // one of them is the master
		for _, path := range []string{"/v1/volumes/db", "/v1/volumes/db/snapshots"} {
			withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *client.Client, _ client.VolumeResource) {
				c.Kill(dead)
				if answer, status := servertest.Ask[any](t, c.Servers[(dead+1)%3], http.MethodGet, path, ""); status != http.StatusOK {
					t.Errorf("%s without server %d: %d %v", path, dead, status, answer)
				}
			})
		}
	}
}
