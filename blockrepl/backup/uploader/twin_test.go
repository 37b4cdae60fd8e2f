package uploader_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// versioned makes readers look for log segments that the manifest does not name yet.
type versioned struct{ objstore.Store }

func (versioned) MayKeepVersions() bool { return true }

// The server is an older copy of a machine that is idle. All sleeps are in virtual time.
func TestRecordsOfATwinAreKeptUntilItStops(t *testing.T) {
	store := versioned{archivetest.NewRemoteStore(t)}
	servertest.InBubble(t, 1, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Start(0)
		c.Must(c.Operator(0).Create(ctx, "db", client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a"}}))
		v := c.Servers[0].Volume("db")
		conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "db", Addr: "test"})
		c.Must(conn, err)
		(&servertest.Conn{Conn: conn, Cluster: c}).Write(0, []byte("1"))
		conn.Close()
		// This twin only stores, so unlike a server it would never leave a lockstep.
		time.Sleep(5*time.Minute + 30500*time.Millisecond)

		stored := archive.Archive{Store: store, Volume: v.UUID()}
		shared, newer := v.Journal().Last(), record.NewZero(0, 512)
		newer.Volume, newer.Origin = v.UUID(), c.Servers[0].ID()
		newer.Seal(v.State().Epoch, shared, time.Now().UnixNano())
		twin := archive.NewHeartbeatWriter(store, nil, c.Servers[0].Uploader().Incarnation())
		beat := func(minutes int) {
			for range minutes {
				c.Must(nil, twin.Put(ctx, time.Now(), []archive.HeartbeatEntry{{Volume: v.UUID()}}))
				time.Sleep(time.Minute)
			}
		}
		want := func(when string, reported, abandoned bool) {
			t.Helper()
			h, err := stored.Manifest(ctx)
			c.Must(h, err)
			failure := v.Archived().Failure
			if strings.Contains(failure, "this server's identity") != reported || !reported && failure != "" || h.Abandonments.Has(newer.Pos()) != abandoned {
				t.Fatalf("%s: the failure is %q, and %v is abandoned", when, failure, h.Abandonments)
			}
		}
		beat(2)
		want("after what may be delayed writes", false, false)
		beat(4)
		want("beside a twin with the same records", true, false)
		time.Sleep(8 * time.Minute)
		want("after that twin has stopped", false, false)
		c.Must(stored.PutRecords(ctx, shared, []*record.Record{newer}))
		beat(30)
		want("beside a twin with a newer record", true, false)
		time.Sleep(25 * time.Minute)
		want("alone again", false, true)

		shared, newer = v.Journal().Last(), record.NewZero(0, 512)
		newer.Volume, newer.Origin = v.UUID(), c.Servers[0].ID()
		newer.Seal(v.State().Epoch, shared, time.Now().UnixNano())
		c.Must(stored.PutRecords(ctx, shared, []*record.Record{newer}))
		beat(1)
		time.Sleep(25 * time.Minute)
		want("after a twin that ran for a minute", false, true)
	})
}

// Bug: a twin that read just before each of the server's heartbeats, and stored just after it, never noticed the server.
func TestTwinsInLockstepNoticeEachOther(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
		ctx, began := t.Context(), time.Now()
		c.Start(0)
		c.Must(c.Operator(0).Create(ctx, "db", client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a"}}))
		up := c.Servers[0].Uploader()
		twin, noticed := archive.NewHeartbeatWriter(store, nil, up.Incarnation()), false
		for i := range time.Duration(6) {
			time.Sleep(time.Until(began.Add((5+i)*archive.HeartbeatEvery - time.Millisecond)))
			noticed, _ = twin.CheckTwin(ctx)
			time.Sleep(2 * time.Millisecond)
			c.Must(nil, twin.Put(ctx, time.Now(), []archive.HeartbeatEntry{{Volume: c.Servers[0].Volume("db").UUID()}}))
		}
		if !noticed || up.Twin() == nil {
			t.Errorf("the twin has noticed the server: %t; the server says %v", noticed, up.Twin())
		}
	})
}

func TestTwinOfAnyServerHoldsUpTheWaitEvenAfterARestart(t *testing.T) {
	for copied := range 2 {
		store := archivetest.NewRemoteStore(t)
		servertest.InBubble(t, 2, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
			ctx := t.Context()
			c.Start(0, 1)
			c.Must(c.Operator(0).Create(ctx, "db", client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a", "b"}}))
			conn := c.ConnectTo(0, "db")
			conn.Write(0, []byte("1"))
			conn.Close()
			want := func(when string, reported bool) {
				t.Helper()
				time.Sleep(time.Minute)
				current, err := c.Operator(0).CheckedBackup(ctx, "db", time.Now())
				if complete := err == nil && current.Verdict.Complete; complete == reported {
					t.Fatalf("server %d, %s: the wait gets %+v, %v", copied, when, current.Verdict, err)
				}
				st, err := c.Operator(copied).Status(ctx)
				c.Must(st, err)
				if a := st.Volume("db").Archive; a == nil || a.Twin != reported || a.Late != reported {
					t.Fatalf("server %d, %s: the status has %+v", copied, when, a)
				}
			}
			restart := func() {
				c.Stop(copied, false)
				c.Start(copied)
			}
			up := c.Servers[copied].Uploader()
			twin := archive.NewHeartbeatWriter(store, nil, up.Incarnation())
			for range 6 {
				time.Sleep(61 * time.Second)
				c.Must(nil, twin.Put(ctx, time.Now(), []archive.HeartbeatEntry{{Volume: c.Servers[0].Volume("db").UUID()}}))
			}
			want("beside the twin", true)
			up.Use(new(*up.Options()))
			want("with new settings", true)
			restart()
			if c.Servers[copied].Uploader().Twin() == nil {
				t.Fatal("the restart has forgotten the twin")
			}
			want("after a restart", true)
			time.Sleep(8 * time.Minute)
			want("alone again", false)
			restart()
			c.Must(nil, c.Servers[copied].Uploader().Twin())
		})
	}
}

func TestNothingIsPrunedBesideATwin(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	o := uploader.Options{Store: store, Bases: time.Minute, Keep: retention.Keep{Age: 6 * time.Minute}}
	servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Start(0)
		c.Must(c.Operator(0).Create(ctx, "db", client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a"}}))
		v, conn := c.Servers[0].Volume("db"), c.ConnectTo(0, "db")
		defer conn.Close()
		twin := archive.NewHeartbeatWriter(store, nil, c.Servers[0].Uploader().Incarnation())
		stored := archive.Archive{Store: store, Volume: v.UUID()}
		var bases []archive.BaseName
		var segments []archive.LogSegment
		for _, runs := range []bool{true, false} {
			lostBase, lostSegment := false, false
			for i := range byte(12) {
				conn.Write(0, []byte{1 + i})
				time.Sleep(61 * time.Second)
				if runs {
					c.Must(nil, twin.Put(ctx, time.Now(), []archive.HeartbeatEntry{{Volume: v.UUID()}}))
				}
				nowBases, err := stored.Bases(ctx)
				c.Must(nil, err)
				nowSegments, err := stored.Segments(ctx, 0)
				c.Must(nil, err)
				lostBase, lostSegment = lostBase || lacksAny(nowBases, bases), lostSegment || lacksAny(nowSegments, segments)
				bases, segments = nowBases, nowSegments
			}
			if reported := v.Archived().Twin; reported != runs || lostBase == runs || lostSegment == runs {
				t.Errorf("the twin runs: %t, is reported: %t; a base is pruned: %t, a log segment: %t", runs, reported, lostBase, lostSegment)
			}
			if runs && len(bases) < 6 {
				t.Errorf("only %d bases were made beside the twin, so none may have expired", len(bases))
			}
		}
	})
}

func lacksAny[T comparable](now, before []T) bool {
	return slices.ContainsFunc(before, func(x T) bool { return !slices.Contains(now, x) })
}

// Bug: the wait skipped a silent server, although only that server knew of a twin.
func TestTwinOfASilentServerHoldsUpTheWait(t *testing.T) {
	for _, copied := range []bool{false, true} {
		store := archivetest.NewRemoteStore(t)
		servertest.InBubble(t, 3, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
			ctx := t.Context()
			c.Start(0, 1, 2)
			c.Must(c.Operator(0).Create(ctx, "db", client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a", "b", "c"}}))
			conn := c.ConnectTo(0, "db")
			conn.Write(0, []byte("1"))
			conn.Close()
			want := func(when, refusal string) {
				t.Helper()
				got, err := c.Operator(0).CheckedBackup(ctx, "db", time.Now())
				if complete := err == nil && got.Verdict.Complete; complete != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
					t.Fatalf("%s: got %+v, %v; want the refusal %q", when, got.Verdict, err, refusal)
				}
			}
			twin := archive.NewHeartbeatWriter(store, nil, c.Servers[2].Uploader().Incarnation())
			for range 6 {
				if copied {
					c.Must(nil, twin.Put(ctx, time.Now(), []archive.HeartbeatEntry{{Volume: c.Servers[0].Volume("db").UUID()}}))
				}
				time.Sleep(61 * time.Second)
			}
			answer := make(chan struct{})
			c.Servers[2].Intercept(func(ctx context.Context, call relay.Call, serve func() error) error {
				if strings.HasSuffix(call.Path, "/own-twin") {
					select {
					case <-answer:
					case <-ctx.Done():
					}
				}
				return serve()
			})
			want("with a slow server", "server c has not said")
			close(answer)
			c.Kill(2)
			time.Sleep(3 * time.Minute)
			if copied {
				want("after the report of a server that is silent now", "has its identity")
				time.Sleep(5 * time.Minute)
			}
			want("with a dead server", "")
		})
	}
}
