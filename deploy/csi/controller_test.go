package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// These tests need real servers, but no kernel driver.

func (r *rig) write(c *claim, data []byte) {
	r.t.Helper()
	disk := must((&client.Opener{Client: "test", Takeover: true}).Open(r.t.Context(), volumeName(c.name), r.nbd("c")))(r.t)
	defer disk.Close()
	must(disk.WriteAt(data, 0))(r.t)
}

func (r *rig) read(c *claim, n int) []byte {
	r.t.Helper()
	disk := must((&client.Opener{ReadOnly: true}).Open(r.t.Context(), volumeName(c.name), r.nbd("c")))(r.t)
	defer disk.Close()
	data := make([]byte, n)
	must(disk.ReadAt(data, 0))(r.t)
	return data
}

func (r *rig) wantData(c *claim, want []byte) {
	r.t.Helper()
	if got := r.read(c, len(want)); !bytes.Equal(got, want) {
		r.t.Fatalf("%s holds %.20q, want %.20q", c.name, got, want)
	}
}

func (r *rig) wantSnapshots(c *claim, want int) []client.Snapshot {
	r.t.Helper()
	list := must(r.admin.Snapshots(r.t.Context(), volumeName(c.name)))(r.t).Snapshots
	if len(list) != want {
		r.t.Fatalf("%s has snapshots %+v, want %d", c.name, list, want)
	}
	return list
}

// open connects with a grant as a node's kernel would, and returns a function that writes.
func (r *rig) open(c *claim, server string, grant map[string]string) (write func(string) error) {
	r.t.Helper()
	socket := must(net.Dial("unix", r.nbd(server).Target()))(r.t)
	r.t.Cleanup(func() { socket.Close() })
	socket.SetDeadline(time.Now().Add(patience))
	conn, refused := must(nbdclient.Greet(socket))(r.t).Go(must(parseGrant(c.VolumeId, grant, false))(r.t).String())
	return func(text string) error {
		if refused != nil {
			return refused
		}
		q := &nbdclient.Request{Cmd: nbdclient.Write, Len: int64(len(text)), Data: []byte(text)}
		if err := errors.Join(conn.Send(q), conn.Flush()); err != nil {
			return err
		}
		return errors.Join(errOf(conn.Recv()), q.Err)
	}
}

func TestOnlyTheNewestGrantWrites(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abcd", time.Minute)
	d := r.startController("d")
	c := d.create(claim{name: "db", parameters: map[string]string{"copies": "2"}})
	refused := func(what string, write func(string) error) {
		t.Helper()
		if write("stale") == nil {
			t.Fatalf("%s can write", what)
		}
	}

	first := must(d.grant(c, "a/one"))(t)
	one := r.open(c, "a", first)
	check(t, one("first"))
	d.restart()
	if again := must(d.grant(c, "a/one"))(t); again[tokenKey] != first[tokenKey] {
		t.Fatalf("a repeated call granted %v after %v", again, first)
	}
	wantCode(t, "publish to a second node", errOf(d.grant(c, "d/two")), codes.FailedPrecondition)
	check(t, d.revoke(c, "d/two"))
	check(t, one("first"))
	check(t, d.revoke(c, "a/one"))
	refused("an unpublished node", one)
	refused("its next connection", r.open(c, "a", first))

	// Node two connects and then hangs. The orchestrator forgets to unpublish it.
	second := must(d.grant(c, "d/two"))(t)
	idle := r.open(c, "d", second)
	third := must(d.grant(c, "b/three"))(t)
	refused("a node that lost its grant before its first write", idle)
	r.wantData(c, []byte("first"))
	check(t, d.revoke(c, "d/two"))
	check(t, r.open(c, "b", third)("third"))
	check(t, d.revoke(c, ""))

	// A rollback gives all clients the same token, which must not make each former node an owner.
	d.snapshot(c, "now")
	must(r.admin.Rollback(t.Context(), volumeName("db"), client.RollbackRequest{To: snapshotName("now"), IgnoreSpace: true, Disconnect: true}))(t)
	var before map[string]string
	await(t, "the rollback is over", func() (err error) { before, err = d.grant(c, "a/one"); return err })
	after := must(d.grant(c, "d/two"))(t)
	refused("the earlier of two grants after a rollback", r.open(c, "a", before))
	check(t, r.open(c, "d", after)("after"))

	byHand := must((&client.Opener{Client: "admin", Takeover: true}).Open(t.Context(), volumeName("db"), r.nbd("c")))(t)
	defer byHand.Close()
	must(byHand.WriteAt([]byte("repair"), 0))(t)
	wantCode(t, "publish a volume that an operator has attached", errOf(d.grant(c, "a/one")), codes.FailedPrecondition)

	// The node that lost the volume to the operator used to write again once the operator had left.
	byHand.Close()
	refused("a grant from before the operator", r.open(c, "d", after))
	var renewed map[string]string
	await(t, "the operator has left", func() (err error) { renewed, err = d.grant(c, "d/two"); return err })
	check(t, r.open(c, "d", renewed)("renewed"))
}

func TestCloneOutlastsItsCallerAndTheDriver(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abcd", time.Minute)
	d := r.startController("d")
	source, data := d.create(claim{name: "source", parameters: map[string]string{"copies": "2"}, zone: "a"}), make([]byte, 16*mib)
	rand.Read(data)
	r.write(source, data)
	want := claim{name: "Copy of the source", mib: 32, clone: source.VolumeId, zone: "b", fs: raw, mode: many,
		parameters: map[string]string{"copies": "2", "tags": "ssd", "apart": "zone", "history": "1h", "bookmarks": "daily:7", "iops": "50000", "bandwidth": "1Gi"}}
	impatient := func() { // the driver answers before the work is done
		ctx, cancel := context.WithTimeout(t.Context(), answerEarly)
		defer cancel()
		d.CreateVolume(ctx, want.request())
	}
	await(t, "the copying has begun", func() error {
		impatient()
		if list := must(r.admin.Volumes(t.Context()))(t); len(list.Volumes) < 2 || list.Volumes[0].State != client.StateHealthy {
			return errors.New("no partial volume")
		}
		// A kill before the creation has returned may restart the volume, and give it another master.
		partial := volumeName(want.name) + client.PartialSuffix
		s := must(r.admin.ClusterStatus(t.Context(), partial))(t)
		if v := s.ClusterVolume(partial); v != nil && (v.Detail == nil || v.Detail.Committed < 2) {
			return errors.New("nothing is copied yet")
		}
		return nil
	})
	d.kill()
	r.write(source, []byte("later"))
	d.restart()
	await(t, "the clone is complete", func() error {
		impatient()
		if !bytes.Contains(d.output(), []byte(`"volume ready" name="Copy`)) {
			return errors.New("not ready")
		}
		return nil
	})
	clone := d.create(want)
	r.wantData(clone, data)
	r.wantSnapshots(source, 0)
	st := r.status(clone.name)
	if p := st.Placement; clone.CapacityBytes != 32*mib || st.SizeBytes != 32*mib || !st.Shared || st.Master != "b" || len(st.InSync) != 2 || st.History == nil ||
		p == nil || p.Apart != "zone" || !slices.Equal(p.Tags, []string{"ssd"}) || p.HealAfterSeconds != 3600 ||
		st.Settings == nil || st.Settings.Snapshots != "daily:7" || st.Settings.Follow != "master" ||
		st.Settings.IOPS != 50000 || st.Settings.BandwidthBytes != 1<<30 {
		t.Errorf("the clone does not follow its request: %+v, %+v", st, p)
	}
}

func TestClaimsAreMadeRestoredAndGrownWhileAServerIsDown(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", 5*time.Second)
	d := r.startController("c")
	r.servers["a"].kill()
	source := d.create(claim{name: "source"})
	r.write(source, []byte("monday"))
	restored := d.create(claim{name: "restored", mib: 32, snapshot: d.snapshot(source, "monday")})
	r.wantData(restored, []byte("monday"))
	if st := r.status(restored.name); st.SizeBytes != 32*mib || st.State != client.StateDegraded {
		t.Errorf("the restored claim has %d bytes, and is %s", st.SizeBytes, st.State)
	}
}

// Each server in turn is the witness of the source, and each that of the clone.
func TestRestoreWorksWithAnyWitness(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d, two := r.startController("c"), map[string]string{"copies": "2"}
	for _, servers := range []string{"abc", "cab"} {
		ids := strings.Split(servers, "")
		made := must(r.admin.Create(t.Context(), volumeName(servers), client.CreateRequest{SizeBytes: 16 * mib, Servers: ids[:2], Witnesses: ids[2:]}))(t)
		source := &claim{name: servers, Volume: &csi.Volume{VolumeId: made.UUID}}
		r.write(source, []byte(servers))
		snapshot := d.snapshot(source, servers)
		for _, target := range []string{"abc", "cab", "bca"} {
			ids, name := strings.Split(target, ""), servers+"-"+target
			must(r.admin.Create(t.Context(), volumeName(name)+client.PartialSuffix, client.CreateRequest{SizeBytes: 16 * mib, Servers: ids[:2], Witnesses: ids[2:]}))(t)
			r.wantData(d.create(claim{name: name, snapshot: snapshot, parameters: two}), []byte(servers))
		}
	}
}

func TestIDsAreNotConfusedWhenNamesAreReused(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d := r.startController("c")
	must(r.admin.Create(t.Context(), "db", client.CreateRequest{SizeBytes: 16 * mib}))(t) // an operator's
	old := d.create(claim{name: "db"})
	oldSnapshot := d.snapshot(old, "nightly")
	if b := r.wantSnapshots(old, 1)[0]; b.LeftSeconds != 0 {
		t.Errorf("the snapshot expires: %+v", b)
	}
	wantCode(t, "delete a volume with a snapshot", d.delete(old), codes.FailedPrecondition)
	check(t, d.deleteSnapshot(oldSnapshot))
	snapshot := d.snapshot(old, "nightly")
	check(t, d.deleteSnapshot(oldSnapshot))
	r.wantSnapshots(old, 1)
	wantCode(t, "restore a deleted snapshot", errOf(d.CreateVolume(d.ctx(), (&claim{name: "r", snapshot: oldSnapshot}).request())), codes.NotFound)
	small := (&claim{name: "r", mib: 8, snapshot: snapshot}).request()
	small.CapacityRange.LimitBytes = 8 * mib
	wantCode(t, "restore into too small a volume", errOf(d.CreateVolume(d.ctx(), small)), codes.OutOfRange)
	check(t, d.deleteSnapshot(snapshot))
	check(t, d.delete(old))

	now := d.create(claim{name: "db"})
	check(t, d.delete(old))
	wantCode(t, "publish a deleted volume", errOf(d.grant(old, "a/one")), codes.NotFound)
	list := must(d.ListVolumes(d.ctx(), &csi.ListVolumesRequest{}))(t).Entries
	if len(list) != 1 || list[0].Volume.VolumeId != now.VolumeId || now.VolumeId == old.VolumeId {
		t.Errorf("got %v, want only %s", list, now.VolumeId)
	}
	check(t, r.startController("b", "--purge").delete(now))
	if all := must(r.admin.Volumes(t.Context()))(t); len(all.Volumes) != 1 || len(all.Removed) != 1 || all.Removed[0].UUID != old.VolumeId {
		t.Errorf("got %+v, want the operator's volume, and the first one as removed", all)
	}
	wantCode(t, "create more than fits", errOf(d.CreateVolume(d.ctx(), (&claim{name: "huge", mib: 60 << 20}).request())), codes.ResourceExhausted)
}

func TestVolumeOnADeadServerIsNotReportedAsDeleted(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d, one := r.startController("c"), map[string]string{"copies": "1"}
	lost, other := d.create(claim{name: "lost", zone: "a", parameters: one}), d.create(claim{name: "other", zone: "b", parameters: one})
	snapshot := d.snapshot(lost, "s")
	r.servers["a"].kill()
	wantCode(t, "delete", d.delete(lost), codes.Unavailable)
	wantCode(t, "delete its snapshot", d.deleteSnapshot(snapshot), codes.Unavailable)
	wantCode(t, "unpublish", d.revoke(lost, "b/two"), codes.Unavailable)
	for range 2 {
		check(t, d.delete(other))
	}
}

func TestGroupSnapshot(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d := r.startController("c")
	data, log := d.create(claim{name: "data"}), d.create(claim{name: "log"})
	r.write(data, []byte("table"))
	r.write(log, []byte("commit"))
	take := func(volumes ...string) (*csi.VolumeGroupSnapshot, error) {
		got, err := d.CreateVolumeGroupSnapshot(d.ctx(), &csi.CreateVolumeGroupSnapshotRequest{Name: "both", SourceVolumeIds: volumes})
		return got.GetGroupSnapshot(), err
	}
	// An interrupted attempt has left the name on one volume, at another instant.
	name := groupStem("both") + groupMembers([]string{data.VolumeId, log.VolumeId})
	must(r.admin.Snapshot(t.Context(), volumeName("data"), client.SnapshotRequest{Name: name}))(t)
	r.write(data, []byte("TABLE"))

	group := must(take(data.VolumeId, log.VolumeId))(t)
	r.write(data, []byte("later"))
	if again := must(take(log.VolumeId, data.VolumeId))(t); !proto.Equal(again, group) {
		t.Errorf("got %v, then %v", group, again)
	}
	wantCode(t, "the same name for other volumes", errOf(take(data.VolumeId)), codes.AlreadyExists)
	var ids []string
	for _, s := range group.Snapshots {
		ids = append(ids, s.SnapshotId)
		want := map[string]string{data.VolumeId: "TABLE", log.VolumeId: "commit"}[s.SourceVolumeId]
		r.wantData(d.create(claim{name: want, snapshot: s.SnapshotId}), []byte(want))
	}
	get := &csi.GetVolumeGroupSnapshotRequest{GroupSnapshotId: group.GroupSnapshotId, SnapshotIds: ids}
	if got := must(d.GetVolumeGroupSnapshot(d.ctx(), get))(t).GroupSnapshot; len(ids) != 2 || !proto.Equal(got, group) {
		t.Errorf("got %v, want %v", got, group)
	}
	remove := func(ids ...string) error {
		return errOf(d.DeleteVolumeGroupSnapshot(d.ctx(), &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: group.GroupSnapshotId, SnapshotIds: ids}))
	}
	wantCode(t, "delete one member", d.deleteSnapshot(ids[0]), codes.InvalidArgument)
	wantCode(t, "delete with an incomplete list", remove(ids[0]), codes.InvalidArgument)
	wantCode(t, "delete a member's volume", d.delete(log), codes.FailedPrecondition)
	for range 2 {
		check(t, remove(ids...))
	}
	wantCode(t, "get a deleted group", errOf(d.GetVolumeGroupSnapshot(d.ctx(), get)), codes.NotFound)
	r.wantSnapshots(data, 0)
	r.wantSnapshots(log, 0)
}

func TestClaimWaitsForTheDefaultNumberOfCopies(t *testing.T) {
	t.Parallel()
	r := startRig(t, "bc", time.Minute)
	d := r.startController("c", "--copies=3")
	for _, zone := range []string{"", "c"} {
		err := errOf(d.CreateVolume(d.ctx(), (&claim{name: "early", zone: zone}).request()))
		wantCode(t, "three copies on two servers", err, codes.ResourceExhausted)
		check(t, wantText(err.Error(), "needs 3 servers"))
	}
	if free := must(d.GetCapacity(d.ctx(), &csi.GetCapacityRequest{}))(t).AvailableCapacity; free != 0 {
		t.Errorf("two servers offer %d bytes for three copies", free)
	}
	d.create(claim{name: "single", parameters: map[string]string{"copies": "1"}})
}

func TestNodeWhoseServerWasRetiredStillGetsVolumes(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d := r.startController("c")
	await(t, "a is retired", func() error { return errOf(r.admin.Retire(t.Context(), client.RetireRequest{Server: "a"})) })
	c := d.create(claim{name: "db", parameters: map[string]string{"copies": "1"}})
	must(d.grant(c, nodeID("a", "returned")))(t)
	wantCode(t, "a node of another cluster", errOf(d.grant(c, nodeID("z", "stranger"))), codes.NotFound)
}
