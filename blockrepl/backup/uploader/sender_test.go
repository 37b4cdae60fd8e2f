package uploader_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// slowBases is a store in which a base takes a while. It counts the listings of volumes.
type slowBases struct {
	objstore.Store
	listings *atomic.Int64
}

func (s slowBases) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.Contains(name, "/chunks/") {
		select {
		case <-time.After(20 * time.Second): // virtual time
		case <-ctx.Done():
		}
	}
	return s.Store.Put(ctx, name, b, once)
}

func (s slowBases) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if strings.HasPrefix(dir, "volumes/") {
		s.listings.Add(1)
	}
	return s.Store.List(ctx, dir, after, visit)
}

// Bug: each volume that waited for the server's one base audited its archive in every round.
func TestVolumesWaitCheaplyForTheirBases(t *testing.T) {
	const volumes = 12
	store := slowBases{archivetest.NewRemoteStore(t), new(atomic.Int64)}
	servertest.InBubble(t, 1, func(o *server.Options) { o.PeerTimeout = historyPeerTimeout }, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		for i := range volumes {
			name := fmt.Sprint("v", i)
			c.Must(c.Operator(0).Create(t.Context(), name, client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a"}}))
			conn, err := c.Servers[0].Volume(name).Connect(t.Context(), volume.ClientInfo{Identity: "db", Addr: "test"})
			c.Must(conn, err)
			(&servertest.Conn{Conn: conn, Cluster: c}).Write(0, []byte("1"))
			conn.Close()
		}
		c.Servers[0].Uploader().Use(&uploader.Options{Store: store})
		time.Sleep(20 * time.Minute) // virtual time
		for i := range volumes {
			if st := c.Servers[0].Volume(fmt.Sprint("v", i)).Archived(); st.Bases != 1 {
				t.Errorf("volume %d: %+v", i, st)
			}
		}
		each := store.listings.Load() / volumes
		t.Logf("%d listings for each volume", each)
		if each > 50 {
			t.Errorf("each volume took %d listings", each)
		}
	})
}

// countedUse is a store that counts the uploads and listings of the volumes' objects.
type countedUse struct {
	objstore.Store
	requests *atomic.Int64
}

func (s countedUse) count(name string) {
	if strings.HasPrefix(name, "volumes/") || strings.HasPrefix(name, "heads/") {
		s.requests.Add(1)
	}
}

func (s countedUse) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	s.count(dir)
	return s.Store.List(ctx, dir, after, visit)
}

func (s countedUse) Put(ctx context.Context, name string, b []byte, once bool) error {
	s.count(name)
	return s.Store.Put(ctx, name, b, once)
}

// All sleeps are in virtual time.
func TestOnlyTheServerThatTheMasterNamesUsesTheStore(t *testing.T) {
	bucket := versionedBucket()
	var requests [3]atomic.Int64
	tune := func(o *server.Options) {
		i := int(o.ID[0] - 'a')
		o.PeerTimeout = historyPeerTimeout
		o.Archive = &uploader.Options{Store: countedUse{bucket.At(i), &requests[i]}, Bases: 10 * time.Minute}
	}
	servertest.InBubble(t, 3, tune, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		write := func() {
			conn := c.Connect(0, "db")
			defer conn.Close()
			conn.Write(0, []byte("1"))
		}
		wantSender := func(sender int) {
			t.Helper()
			write()
			time.Sleep(2 * time.Minute)
			for i := range requests {
				requests[i].Store(0)
			}
			write()
			time.Sleep(15 * time.Minute)
			for i := range requests {
				st := c.Vol(i).Archived()
				if n := requests[i].Load(); st.Sends != (i == sender) || (n > 0) != (i == sender) || !st.HasAll(uint64(c.Vol(i).State().Committed)) {
					t.Errorf("server %d should send; server %d has made %d requests, and reports %+v", sender, i, n, st)
				}
			}
		}
		wantSender(1)
		bucket.SetFaults(archivetest.Faults{Refuse: 100}, 1)
		wantSender(2)
		bucket.SetFaults(archivetest.Faults{Refuse: 100}, 1, 2)
		wantSender(0)
		bucket.SetFaults(archivetest.Faults{}, 1, 2)
		time.Sleep(time.Hour)
		wantSender(1)
	})
}

// All sleeps are in virtual time.
func TestPausedSenderStoresTheDifferenceThatItsPredecessorHasFound(t *testing.T) {
	store := storetest.NewMemoryStore()
	servertest.InBubble(t, 1, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} }, func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Start(0)
		c.AwaitHealthy(0)
		c.Must(c.Operator(0).CreateProject(ctx, "ci", client.ProjectRequest{Patterns: []string{"ci-*"}, ArchivedBytes: new(int64(1 << 20))}))
		c.Must(c.Operator(0).Create(ctx, "ci-db", client.CreateRequest{SizeBytes: 2 << 20}))
		v, r := c.Servers[0].Volume("ci-db"), servertest.Seeded(t)
		a := &archive.Archive{Store: store, Volume: v.UUID()}
		fill := func() {
			conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "db", Addr: "test"})
			c.Must(conn, err)
			(&servertest.Conn{Conn: conn, Cluster: c}).Write(0, servertest.Noise(r, 2<<20))
			conn.Close()
			time.Sleep(5 * time.Minute)
		}
		fill()
		mended := client.Difference{Found: time.Now(), Mended: time.Now(), Bytes: 1 << 20, First: 1, Number: 1, RightFrom: 2}
		for _, isNew := range []bool{true, false} {
			fill()
			h, err := a.Manifest(ctx)
			c.Must(h, err)
			h.Proof.Serial, h.Proof.Differences = time.Now().UnixNano(), []client.Difference{mended}
			uploader.Of(v).HearProof(&h.Proof)
			time.Sleep(time.Minute)
			h, err = a.Manifest(ctx)
			c.Must(h, err)
			if st := v.Archived(); len(h.Proof.Differences) == 0 || (st.LagRecords == 0) != isNew || !strings.Contains(st.Failure, "paused") {
				t.Errorf("after a difference that is new (%t), the manifest has %v, and the status %+v", isNew, h.Proof.Differences, st)
			}
		}
	})
}

func versionedBucket() *archivetest.Bucket {
	return &archivetest.Bucket{Versioned: true, Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
}

// withThreeServers runs f on a healthy volume whose master is server 0. options returns the setting of a server.
func withThreeServers(t *testing.T, options func(i int) *uploader.Options, f func(*testing.T, *servertest.Cluster)) {
	tune := func(o *server.Options) {
		o.PeerTimeout = historyPeerTimeout
		o.Archive = options(int(o.ID[0] - 'a'))
	}
	servertest.InBubble(t, 3, tune, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		f(t, c)
	})
}

func writeAndWait(c *servertest.Cluster, wait time.Duration) {
	conn := c.Connect(0, "db")
	conn.Write(0, []byte("1"))
	conn.Close()
	time.Sleep(wait) // virtual time
}

// watchedPuts is a store that calls before ahead of each upload into a directory of a volume.
type watchedPuts struct {
	objstore.Store
	dir    string
	before func(context.Context)
}

func (s watchedPuts) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.Contains(name, "/"+s.dir+"/") {
		s.before(ctx)
	}
	return s.Store.Put(ctx, name, b, once)
}

// Bug: the master replaced a sender that was merely busy, and then each of its successors.
func TestBusySenderIsNotReplaced(t *testing.T) {
	bucket := versionedBucket()
	var busy atomic.Bool
	options := func(i int) *uploader.Options {
		return &uploader.Options{Store: watchedPuts{bucket.At(i), objstore.SegmentsDir, func(ctx context.Context) {
			for busy.Load() && clock.Sleep(ctx, time.Second) { // virtual time
			}
		}}}
	}
	withThreeServers(t, options, func(t *testing.T, c *servertest.Cluster) {
		writeAndWait(c, 2*time.Minute)
		busy.Store(true)
		defer busy.Store(false)
		for range 9 {
			writeAndWait(c, 10*time.Second)
			if st := c.Vol(1).Archived(); !st.Sends {
				t.Fatalf("the sender was replaced: %+v", st)
			}
		}
	})
}

// Bug: a suspect copy that became the sender made a base at once, before the master could name another server.
func TestSuspectCopyLeavesTheBaseToTheNextSender(t *testing.T) {
	bucket := versionedBucket()
	var bases [3]atomic.Int64
	options := func(i int) *uploader.Options {
		return &uploader.Options{Store: watchedPuts{bucket.At(i), objstore.BasesDir, func(context.Context) { bases[i].Add(1) }}, Bases: time.Minute}
	}
	withThreeServers(t, options, func(t *testing.T, c *servertest.Cluster) {
		writeAndWait(c, 2*time.Minute)
		// A finding of release 0.2.0 that is too large to be examined again soon.
		op := datadir.ScrubOps(&client.VerifyFinding{Source: "a", DifferentBytes: 1 << 30, Different: []client.DifferentExtent{{Length: 1 << 30}}})
		op[1].Value, op[0].Value = op[0].Value, nil
		written, err := c.Vol(2).Journal().Write(journal.Batch{Meta: op, Urgent: true})
		c.Must(written, err)
		c.Must(nil, written.Wait())
		c.Kill(2)
		c.Start(2)
		time.Sleep(3 * time.Minute) // virtual time
		bucket.SetFaults(archivetest.Faults{Refuse: 100}, 1)
		writeAndWait(c, 5*time.Minute)
		if suspect, master := bases[2].Load(), bases[0].Load(); suspect > 0 || master == 0 {
			t.Errorf("the suspect copy has stored %d bases, and the master %d", suspect, master)
		}
	})
}

// Bug: backup wait hung on an unwritten volume if only the sender's image was sparse.
func TestSenderDecidesThatAVolumeIsUnwritten(t *testing.T) {
	bucket := versionedBucket()
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, func(o *server.Options) { // an image in memory has no holes
			o.PeerTimeout = historyPeerTimeout
			o.Archive = &uploader.Options{Store: bucket.At(int(o.ID[0] - 'a'))}
		})
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		time.Sleep(time.Minute) // virtual time
		uploader.Of(c.Vol(0)).SeemUsed()
		for _, unused := range []bool{true, false} {
			if st := c.Vol(0).Archived(); st.Unused != unused || !st.HasAll(uint64(c.Vol(0).State().Committed)) {
				t.Errorf("unused: %t; the master reports %+v", unused, st)
			}
			writeAndWait(c, 2*time.Minute)
		}
	})
}

// Bug: only the sender knew where the checksums part, although restores ask the master.
func TestMasterLearnsWhereTheSenderHasFoundAFork(t *testing.T) {
	bucket := versionedBucket()
	options := func(i int) *uploader.Options { return &uploader.Options{Store: bucket.At(i)} }
	withThreeServers(t, options, func(t *testing.T, c *servertest.Cluster) {
		writeAndWait(c, 5*time.Minute)
		v := c.Vol(0)
		stored := &archive.Archive{Store: bucket.At(archivetest.OtherKeys), Volume: v.UUID()}
		shared := v.Journal().Last()
		forgotten := record.NewZero(0, 512)
		forgotten.Volume, forgotten.Origin = v.UUID(), c.Servers[0].ID()
		forgotten.Seal(v.State().Epoch, shared, time.Now().UnixNano())
		c.Must(stored.PutRecords(t.Context(), shared, []*record.Record{forgotten}))
		writeAndWait(c, 2*time.Minute)
		h, err := stored.Manifest(t.Context())
		c.Must(h, err)
		if up := uploader.Of(v); !up.ForksBefore(h.Epochs, forgotten.Seq) || up.ForksBefore(h.Epochs, shared.Seq) {
			t.Errorf("the master does not know that the archive has another branch after record %d: %+v", shared.Seq, v.Archived())
		}
	})
}

// All sleeps are in virtual time.
func TestPausedSenderSettlesAFork(t *testing.T) {
	store := storetest.NewMemoryStore()
	servertest.InBubble(t, 1, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} }, func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Start(0)
		c.AwaitHealthy(0)
		c.Must(c.Operator(0).CreateProject(ctx, "ci", client.ProjectRequest{Patterns: []string{"ci-*"}, ArchivedBytes: new(int64(1 << 20))}))
		c.Must(c.Operator(0).Create(ctx, "ci-db", client.CreateRequest{SizeBytes: 2 << 20}))
		v := c.Servers[0].Volume("ci-db")
		conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "db", Addr: "test"})
		c.Must(conn, err)
		(&servertest.Conn{Conn: conn, Cluster: c}).Write(0, servertest.Noise(servertest.Seeded(t), 2<<20))
		conn.Close()
		time.Sleep(10 * time.Minute)
		a := &archive.Archive{Store: store, Volume: v.UUID()}
		h, err := a.Manifest(ctx)
		c.Must(h, err)
		h.Forked = true
		object, err := a.SealManifest(h)
		c.Must(object, err)
		c.Must(nil, store.Put(ctx, a.ManifestName(), object, false))
		time.Sleep(70 * time.Minute) // a paused sender reads the archive hourly
		h, err = a.Manifest(ctx)
		c.Must(h, err)
		if st := v.Archived(); h.Forked || !strings.Contains(st.Failure, "paused") {
			t.Errorf("the manifest is marked as forked: %t; the status has %+v", h.Forked, st)
		}
	})
}

// Bug: backup wait took ten minutes after a split brain was resolved, if the loser had only marked the manifest.
func TestResolvedSplitBrainIsNoFork(t *testing.T) {
	store := storetest.NewMemoryStore()
	tune := func(o *server.Options) {
		o.PeerTimeout = historyPeerTimeout
		o.Archive = &uploader.Options{Store: store}
	}
	servertest.InBubble(t, 2, tune, func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		writeAndWait(c, 2*time.Minute)
		a := &archive.Archive{Store: store, Volume: c.Vol(0).UUID()}
		shared := c.Vol(0).Journal().Last()
		lost := record.NewZero(0, 512)
		lost.Volume, lost.Origin = a.Volume, c.Servers[0].ID()
		lost.Seal(c.Vol(0).State().Epoch, shared, time.Now().UnixNano())
		c.Kill(1)
		c.Must(nil, c.Forget(0, "b", true))
		writeAndWait(c, time.Minute)
		c.Kill(0)
		c.Start(1)
		c.Must(c.Promote(1, replica.Promote{OldMasterDead: true}))
		c.Start(0)
		c.Await(1, "name the split brain", func(s client.VolumeStatus) bool { return s.State == client.StateSplitBrain })
		c.Must(c.Vol(1).Resolve(ctx, client.ResolveRequest{AcceptLoss: true, Disconnect: true}))
		c.AwaitHealthy(0, 1)
		time.Sleep(2 * time.Minute) // virtual time

		// The last upload of the losing side arrives late.
		c.Must(a.PutRecords(ctx, shared, []*record.Record{lost}))
		h, err := a.Manifest(ctx)
		c.Must(h, err)
		h.Forked = true
		object, err := a.SealManifest(h)
		c.Must(object, err)
		c.Must(nil, store.Put(ctx, a.ManifestName(), object, false))
		if fork, err := a.FindFork(ctx); fork == nil {
			t.Fatalf("got no fork, and %v", err)
		}
		writeAndWait(c, 2*time.Minute)
		if fork, err := a.FindFork(ctx); fork != nil || err != nil {
			t.Errorf("got %v, %v; want no fork", fork, err)
		}
	})
}

// Bug: a volume had no backup for as long as its sender was making the bases of other volumes.
func TestQueuedSenderIsReplaced(t *testing.T) {
	bucket := versionedBucket()
	options := func(i int) *uploader.Options { return &uploader.Options{Store: bucket.At(i)} }
	withThreeServers(t, options, func(t *testing.T, c *servertest.Cluster) {
		c.Servers[1].Uploader().OccupyBases()
		writeAndWait(c, 10*time.Minute)
		if st := c.Vol(2).Archived(); !st.Sends || st.Bases != 1 {
			t.Errorf("the next server reports %+v", st)
		}
	})
}

// Bug: the pause hid the failure, so nobody audited or pruned the volume's backups. All sleeps are in virtual time.
func TestPausedSenderThatLosesTheStoreIsReplaced(t *testing.T) {
	bucket := versionedBucket()
	options := func(i int) *uploader.Options { return &uploader.Options{Store: bucket.At(i)} }
	withThreeServers(t, options, func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Must(c.Operator(0).CreateProject(ctx, "ci", client.ProjectRequest{Patterns: []string{"ci-*"}, ArchivedBytes: new(int64(1 << 20))}))
		c.Must(c.Operator(0).Create(ctx, "ci-db", client.CreateRequest{SizeBytes: 2 << 20, Servers: []string{"a", "b", "c"}}))
		time.Sleep(time.Minute)
		master := slices.IndexFunc(c.Servers, func(s *server.Server) bool { return s.Volume("ci-db").State().Leads })
		conn, err := c.Servers[master].Volume("ci-db").Connect(ctx, volume.ClientInfo{Identity: "db", Addr: "test"})
		c.Must(conn, err)
		(&servertest.Conn{Conn: conn, Cluster: c}).Write(0, servertest.Noise(servertest.Seeded(t), 2<<20))
		conn.Close()
		pausedSender := func(wait time.Duration) int {
			time.Sleep(wait)
			return slices.IndexFunc(c.Servers, func(s *server.Server) bool {
				st := s.Volume("ci-db").Archived()
				return st.Sends && strings.Contains(st.Failure, "paused")
			})
		}
		first := pausedSender(15 * time.Minute)
		if first < 0 {
			t.Fatal("no sender is paused")
		}
		bucket.SetFaults(archivetest.Faults{Refuse: 100}, first)
		if next := pausedSender(80 * time.Minute); next < 0 || next == first { // a paused sender reads the archive hourly
			t.Errorf("server %d has lost the store, and the paused sender is %d", first, next)
		}
	})
}
