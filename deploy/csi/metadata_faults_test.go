package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// These tests run the service in their own process, so that they can cause a fault exactly between two messages.

// shortPages cuts the servers' pages of changes to two extents.
type shortPages struct{ *http.Transport }

func (p shortPages) RoundTrip(q *http.Request) (*http.Response, error) {
	a, err := p.Transport.RoundTrip(q)
	if err != nil || a.StatusCode != http.StatusOK || !strings.HasSuffix(q.URL.Path, "/diff") {
		return a, err
	}
	defer a.Body.Close()
	var page client.DiffReport
	if err := json.NewDecoder(a.Body).Decode(&page); err != nil {
		return nil, err
	}
	if len(page.Extents) > 2 {
		page.Next = page.Extents[2].Offset
		page.Extents = page.Extents[:2]
	}
	text, err := json.Marshal(page)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(text))}, err
}

// faultyStream collects messages, and calls fault after the first.
type faultyStream[M any] struct {
	grpc.ServerStream
	ctx   context.Context
	query blockQuery
	list  blockList
	fault func()
}

func (s *faultyStream[M]) Context() context.Context { return s.ctx }

func (s *faultyStream[M]) Send(m *M) error {
	if s.list.capacity == 0 {
		defer s.fault()
	}
	return s.list.add(s.query, any(m).(blockMessage))
}

// blocksWithFault asks a driver beside server c for one range in each message.
func (r *rig) blocksWithFault(ctx context.Context, base, target string, fault func()) (blockList, error) {
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", r.path("c.admin")) }}
	defer transport.CloseIdleConnections()
	m := newMetadataService(cluster{client.NewWithTransport("c", shortPages{transport})}, r.nbd("c"), slog.New(slog.DiscardHandler))
	defer func() {
		if len(m.slots) > 0 {
			r.t.Error("the call has kept its slot")
		}
	}()
	q := blockQuery{most: 1}
	if base == "" {
		s := &faultyStream[csi.GetMetadataAllocatedResponse]{ctx: ctx, query: q, fault: fault}
		err := m.GetMetadataAllocated(&csi.GetMetadataAllocatedRequest{SnapshotId: target, MaxResults: q.most}, s)
		return s.list, err
	}
	s := &faultyStream[csi.GetMetadataDeltaResponse]{ctx: ctx, query: q, fault: fault}
	err := m.GetMetadataDelta(&csi.GetMetadataDeltaRequest{BaseSnapshotId: base, TargetSnapshotId: target, MaxResults: q.most}, s)
	return s.list, err
}

// startWithTwoSnapshots returns a volume with blocks so far apart that both kinds of list take several requests.
func startWithTwoSnapshots(r *rig, servers, witnesses []string) (d *driver, db *claim, base, target string, written []span) {
	d = r.startController("c")
	request := client.CreateRequest{SizeBytes: 3 * extentsBytes, Servers: servers, Witnesses: witnesses, IgnoreSpace: true, NoMajority: true} // the disk may be smaller
	v := must(r.admin.Create(r.t.Context(), volumeName("db"), request))(r.t)
	db = &claim{name: "db", Volume: &csi.Volume{VolumeId: v.UUID, CapacityBytes: v.SizeBytes}}
	base = d.snapshot(db, "base")
	written = r.writeBlocks(db, 0, mib, extentsBytes, extentsBytes+mib, 2*extentsBytes)
	return d, db, base, d.snapshot(db, "target"), written
}

func TestListOutlastsARestartAndAFailover(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Second)
	_, db, base, target, written := startWithTwoSnapshots(r, []string{"a", "b"}, []string{"c"})
	restart := func() {
		r.servers["c"].kill()
		r.servers["c"].start()
	}
	for _, base := range []string{"", base} {
		r.awaitHealthy()
		must(r.blocksWithFault(t.Context(), base, target, restart))(t).want(t, "with a restart, since "+base, db.CapacityBytes, written...)
	}
	r.awaitHealthy()
	// Server c has no copy, and asks the first server that has one.
	must(r.blocksWithFault(t.Context(), base, target, r.servers["a"].kill))(t).want(t, "with a failover", db.CapacityBytes, written...)
}

func TestInterruptedListDoesNotEndLikeACompleteOne(t *testing.T) {
	t.Parallel()
	r := startRig(t, "c", time.Minute)
	d, db, base, target, written := startWithTwoSnapshots(r, []string{"c"}, nil)
	ctx, cancel := context.WithCancel(t.Context())
	wantCode(t, "cancelled", errOf(r.blocksWithFault(ctx, base, target, cancel)), codes.Canceled)

	// The ids lack their record numbers, as an operator may write them, and new snapshots take the names.
	withoutNumber := func(id string) string { return id[:strings.LastIndex(id, "@")] }
	replace := func(id, name string) func() {
		return func() {
			check(t, d.deleteSnapshot(id))
			d.snapshot(db, name)
		}
	}
	// The list continues with the changes since the deleted base, and not with those since its successor.
	must(r.blocksWithFault(t.Context(), withoutNumber(base), target, replace(base, "base")))(t).want(t, "the base is replaced", db.CapacityBytes, written...)
	wantCode(t, "the snapshot is replaced", errOf(r.blocksWithFault(t.Context(), "", withoutNumber(target), replace(target, "target"))), codes.NotFound)
}

func TestDeletedBaseOfADiscardedHistoryIsRefused(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Second)
	d, db, _, shared, _ := startWithTwoSnapshots(r, []string{"a", "b", "c"}, nil)
	r.awaitHealthy()
	r.servers["c"].kill()
	onA := client.New(client.Addr("unix:" + r.path("a.admin")))
	defer onA.Close()
	var taken client.SnapshotReport
	for _, remove := range []bool{false, true} {
		taken = must(onA.Snapshot(t.Context(), volumeName("db"), client.SnapshotRequest{Name: "csi-discarded", Remove: remove, AsPlatform: remove}))(t)
	}
	discarded := snapshotID{db.VolumeId, taken.Snapshot.Name, taken.Snapshot.Seq}
	r.servers["a"].kill()
	r.servers["b"].kill()

	r.servers["c"].start()
	await(t, "c is promoted", func() error {
		return errOf(r.admin.Promote(t.Context(), volumeName("db"), client.PromoteRequest{OldMasterDead: true, AcceptLoss: true}))
	})
	r.servers["a"].start()
	r.servers["b"].start()
	await(t, "the split brain is resolved", func() error {
		return errOf(r.admin.Resolve(t.Context(), volumeName("db"), client.ResolveRequest{Keep: "c", Disconnect: true}))
	})
	r.awaitHealthy()
	r.writeBlocks(db, 0, mib, 2*mib, 3*mib)
	target := d.snapshot(db, "after")
	if discarded.seq <= must(parseSnapshotID(shared))(t).seq || discarded.seq >= must(parseSnapshotID(target))(t).seq {
		t.Fatalf("the new history, from %s to %s, does not reuse the number of %v", shared, target, discarded)
	}
	wantCode(t, "a base of the discarded history", errOf(d.blocks(blockQuery{base: discarded.String(), target: target})), codes.NotFound)
}
