package populate_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// cloneTo reserves and fills the partial clone of a snapshot by way of server i, and does not rename it.
func cloneTo(c *servertest.Cluster, i int, at, to string) (client.CloneReport, error) {
	ctx, s := c.T.Context(), populate.New(c.Servers[i])
	r, err := s.CreatePartial(ctx, c.Vol(i), client.CloneRequest{At: at, To: to})
	if err != nil {
		return r, err
	}
	partial := c.Servers[i].Volume(r.Partial)
	job, end := s.StartJob(ctx, writers.JobClone, c.Vol(i).UUID(), r.Snapshot.Seq, at)
	defer end()
	if _, err := s.Reserve(ctx, partial, populate.ReserveRequest{Job: job, Name: r.Partial, SizeBytes: r.Snapshot.SizeBytes}); err != nil {
		return r, err
	}
	servers := r.Snapshot.Servers
	if i == 2 { // it asks another one, as it would if it did not have the volume
		servers = servers[:1]
	}
	for off := int64(0); off < r.Snapshot.SizeBytes; {
		part, err := s.Fill(ctx, partial, client.FillRequest{Job: job.ID, Source: r.Source, Seq: r.Snapshot.Seq, Servers: servers, Offset: off})
		if err != nil {
			return r, err
		}
		off = part.Next
	}
	return r, nil
}

// leavePartial creates the partial clone of a snapshot by way of server i, with the content that an earlier try has left.
func leavePartial(c *servertest.Cluster, i int, at, to string, left []byte) {
	ctx := c.T.Context()
	r, err := populate.New(c.Servers[i]).CreatePartial(ctx, c.Vol(i), client.CloneRequest{At: at, To: to})
	c.Must(r, err)
	partial := c.Servers[i].Volume(r.Partial)
	conn, err := partial.ConnectSelf(ctx, volume.InitIdentity)
	c.Must(conn, err)
	content := populate.NewContent(ctx, conn)
	for off := 0; off < len(left); off += 1 << 20 {
		c.Must(nil, content.Write(left[off:][:1<<20], int64(off)))
	}
	c.Must(nil, errors.Join(content.Flush(), conn.Close()))
	partial.AwaitRelease(ctx)
}

// The clone gets its name only once it equals the snapshot, whatever an earlier try has left.
func TestCloneMatchesItsSnapshot(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 8 << 20
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		first := make([]byte, 8<<20)
		copy(first, servertest.Noise(r, 3<<20))
		copy(first[6<<20:], servertest.Noise(r, 100<<10))
		cl := c.Connect(1, "db1")
		for off := 0; off < len(first); off += 1 << 20 {
			cl.Write(int64(off), first[off:off+1<<20])
		}
		cl.Close()
		c.Snapshot(0, "first")
		second := spoilVolume(c, r, first)
		c.Snapshot(0, "second")
		spoilVolume(c, r, second)

		for i, try := range []struct {
			at, to     string
			left, want []byte
		}{{"first", "one", nil, first}, {"second", "two", first, second}, {"first", "test", second, first}} {
			leavePartial(c, i, try.at, try.to, try.left)
			report, err := cloneTo(c, i, try.at, try.to)
			if err != nil {
				t.Fatal(err)
			}
			if c.Servers[i].Volume(try.to) != nil || report.Partial != try.to+".partial" || len(report.Servers) != 3 {
				t.Fatalf("half a clone looks whole: %+v", report)
			}
			cl := c.ConnectTo(i, report.Partial)
			if got := cl.Read(0, len(try.want)); !bytes.Equal(got, try.want) {
				t.Errorf("the clone of %s has other content", try.at)
			}
			cl.Close()
		}
		if _, err := c.Servers[1].RenameVolume(t.Context(), "test.partial", "test"); err != nil {
			t.Fatal(err)
		}
		if got := c.Servers[2].Volume("test").Local().Image; !strings.HasSuffix(got, "images/test.img") {
			t.Errorf("the image of the clone is %s", got)
		}
		if _, err := cloneTo(c, 2, "first", "test"); !errors.Is(err, server.ErrExists) {
			t.Errorf("a clone in the place of another volume: %v", err)
		}
	})
}

func TestCloneNeverOverwritesClientWrites(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.Snapshot(0, "a")
		report, err := cloneTo(c, 0, "a", "test")
		if err != nil {
			t.Fatal(err)
		}
		cl := c.ConnectTo(0, report.Partial)
		cl.Write(0, []byte("2"))
		cl.Close()
		if _, err := cloneTo(c, 0, "a", "test"); !errors.Is(err, replica.ErrRefused) || !strings.Contains(err.Error(), "has written to volume test.partial") {
			t.Errorf("it continues: %v", err)
		}
	})
}

// The snapshot of a volume that has grown needs a clone of another size than the last try.
func TestCloneOfAnotherSizeIsNotResumed(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.Snapshot(0, "small")
		if _, err := cloneTo(c, 0, "small", "test"); err != nil {
			t.Fatal(err)
		}
		if _, err := resize(c, 0, 2*c.Volume.Size, true); err != nil {
			t.Fatal(err)
		}
		c.Snapshot(0, "large")
		if _, err := cloneTo(c, 0, "large", "test"); !errors.Is(err, server.ErrExists) || !strings.Contains(err.Error(), "volume remove test.partial") {
			t.Errorf("it continues: %v", err)
		}
	})
}

// TestCloneHasTheSettingsOfItsSource: also on other servers, as far as these can have them.
func TestCloneHasTheSettingsOfItsSource(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Keep, c.Volume.Shared, c.Volume.OnDegraded = 32<<20, true, roster.Majority
		c.Start(0, 1, 2)
		c.Connect(0, "db1").Write(0, []byte("1"))
		if err := c.Vol(0).PointInTime().SetHistory(t.Context(), 20*time.Minute); err != nil {
			t.Fatal(err)
		}
		c.Snapshot(0, "a")
		off := int64(0)
		for name, wanted := range map[string]*int64{"same": nil, "none": &off} {
			r, err := populate.New(c.Servers[0]).CreatePartial(t.Context(), c.Vol(0), client.CloneRequest{At: "a", To: name, HistorySeconds: wanted, Servers: []string{"b", "c"}})
			if err != nil || r.HistorySeconds != 20*60 && wanted == nil || r.HistorySeconds != 0 && wanted != nil {
				t.Fatalf("%s: %+v, %v", name, r, err)
			}
			v := c.Servers[1].Volume(r.Partial)
			if status, err := v.Status(t.Context()); err != nil || status.Config.Keep != 32<<20 || !status.Config.Shared || status.Config.OnDegraded != roster.Suspend {
				t.Errorf("%s: keep %d, shared %v, policy %v, %v", name, status.Config.Keep, status.Config.Shared, status.Config.OnDegraded, err)
			}
		}
	})
}

// One request runs the whole clone. It moves on to the next server when one cannot copy, and
// its last line reports how it ended.
func TestCloneIsOneCommand(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		want := servertest.Noise(servertest.Seeded(t), 1<<20)
		c.Connect(0, "db1").Write(0, want)
		c.Snapshot(0, "a")
		door := servertest.APIOf(c.Servers[0])
		clone := func(broken string, at ...int) (last client.CloneUpdate) {
			for _, i := range at {
				defer c.Servers[i].Intercept(nil)
				c.Servers[i].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
					if strings.HasSuffix(call.Path, broken) || strings.HasSuffix(call.Path, "/draft") {
						return errors.New("broken")
					}
					return serve()
				})
			}
			rec := httptest.NewRecorder()
			door.ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v1/volumes/vol0/clones?wait",
				strings.NewReader(`{"at":"a","to":"test","servers":["b","c"],"history_seconds":600}`)))
			for line := range bytes.Lines(rec.Body.Bytes()) {
				last = client.CloneUpdate{}
				if err := json.Unmarshal(line, &last); err != nil || !rec.Flushed {
					t.Fatalf("answer %d %s, flushed %v: %v", rec.Code, line, rec.Flushed, err)
				}
			}
			return last
		}
		if u := clone("/fill", 1, 2); u.Failure == nil || u.Copied || u.Partial != "test.partial" || c.Servers[1].Volume("test") != nil {
			t.Errorf("no server can copy: %+v", u)
		}
		if u := clone("/rename", 0, 1, 2); u.Failure == nil || !u.Copied {
			t.Errorf("the rename fails: %+v", u)
		}
		if _, err := c.Servers[1].Lifecycle().Remove(t.Context(), "test.partial", lifecycle.Forced); err != nil {
			t.Fatal(err)
		}
		if u := clone("/fill", 1); u.Failure != nil || u.Partial != "" || u.Work != nil {
			t.Fatalf("the first server cannot copy: %+v, %v", u, u.Failure)
		}
		if !bytes.Equal(c.ConnectTo(1, "test").Read(0, len(want)), want) || c.Servers[1].Volume("test").PointInTime().History() == nil {
			t.Error("the clone has the wrong content or no history")
		}
		for server, want := range map[string]int{"b": http.StatusOK, "unknown": http.StatusConflict} {
			rec := httptest.NewRecorder()
			door.ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v1/servers/"+server+"/volumes/vol0/clones?wait",
				strings.NewReader(`{"at":"a","to":"via-`+server+`"}`)))
			if whole := c.Servers[1].Volume("via-"+server) != nil; rec.Code != want || whole != (want == http.StatusOK) {
				t.Errorf("clone addressed to server %s: whole %v, answer %d %s", server, whole, rec.Code, rec.Body)
			}
		}
	})
}
