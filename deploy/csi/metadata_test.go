package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// blockQuery is a call of the SnapshotMetadata service. Without a base it asks for the allocated blocks.
type blockQuery struct {
	base, target string
	from         int64
	most         int32
}

// blockList is the answer to a blockQuery, with its neighbouring ranges joined.
type blockList struct {
	capacity int64
	spans    []span
}

type blockMessage interface {
	GetBlockMetadataType() csi.BlockMetadataType
	GetVolumeCapacityBytes() int64
	GetBlockMetadata() []*csi.BlockMetadata
}

// add appends a message, and returns an error if it breaks a rule of the CSI specification or a limit of the driver.
func (l *blockList) add(q blockQuery, m blockMessage) error {
	l.capacity = cmp.Or(l.capacity, m.GetVolumeCapacityBytes())
	if m.GetBlockMetadataType() != csi.BlockMetadataType_VARIABLE_LENGTH || m.GetVolumeCapacityBytes() != l.capacity || l.capacity <= 0 {
		return fmt.Errorf("a message has type %v and capacity %d, after capacity %d", m.GetBlockMetadataType(), m.GetVolumeCapacityBytes(), l.capacity)
	}
	if n := len(m.GetBlockMetadata()); n > int(cmp.Or(q.most, rangesMax)) {
		return fmt.Errorf("a message has %d ranges, with max_results %d", n, q.most)
	}
	for _, b := range m.GetBlockMetadata() {
		s := span{b.ByteOffset, b.ByteOffset + b.SizeBytes}
		end := q.from
		if len(l.spans) > 0 {
			end = l.spans[len(l.spans)-1].hi
		}
		if s.lo < end || s.hi > l.capacity || b.SizeBytes <= 0 || b.SizeBytes > rangeBytesMax {
			return fmt.Errorf("range %v follows byte %d, with capacity %d", s, end, l.capacity)
		}
		if len(l.spans) > 0 && s.lo == end {
			l.spans[len(l.spans)-1].hi = s.hi
		} else {
			l.spans = append(l.spans, s)
		}
	}
	return nil
}

func (l blockList) want(t *testing.T, what string, capacity int64, spans ...span) {
	t.Helper()
	if l.capacity != capacity || !slices.Equal(l.spans, spans) {
		t.Errorf("%s: got %v of %d bytes, want %v of %d", what, l.spans, l.capacity, spans, capacity)
	}
}

func receiveBlocks[M any](q blockQuery, stream grpc.ServerStreamingClient[M]) (l blockList, _ error) {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return l, nil
		}
		if err == nil {
			err = l.add(q, any(m).(blockMessage))
		}
		if err != nil {
			return l, err
		}
	}
}

func (d *driver) blocks(q blockQuery) (blockList, error) {
	if q.base == "" {
		request := &csi.GetMetadataAllocatedRequest{SnapshotId: q.target, StartingOffset: q.from, MaxResults: q.most}
		return receiveBlocks(q, must(d.GetMetadataAllocated(d.ctx(), request))(d.t))
	}
	request := &csi.GetMetadataDeltaRequest{BaseSnapshotId: q.base, TargetSnapshotId: q.target, StartingOffset: q.from, MaxResults: q.most}
	return receiveBlocks(q, must(d.GetMetadataDelta(d.ctx(), request))(d.t))
}

// change opens the volume of a claim for writing while fn runs.
func (r *rig) change(c *claim, fn func(*client.Disk)) {
	r.t.Helper()
	disk := must((&client.Opener{Client: "test", Takeover: true}).Open(r.t.Context(), volumeName(c.name), r.nbd("c")))(r.t)
	defer disk.Close()
	fn(disk)
}

// writeBlocks writes one block at each offset, and returns the blocks' ranges.
func (r *rig) writeBlocks(c *claim, offsets ...int64) (spans []span) {
	r.t.Helper()
	r.change(c, func(disk *client.Disk) {
		for _, off := range offsets {
			must(disk.WriteAt(bytes.Repeat([]byte{'x'}, blockBytes), off))(r.t)
			spans = append(spans, span{off, off + blockBytes})
		}
	})
	return spans
}

// content reads a whole snapshot.
func (r *rig) content(snapshot string) []byte {
	r.t.Helper()
	id := must(parseSnapshotID(snapshot))(r.t)
	v, _, err := cluster{r.admin}.find(r.t.Context(), id.volume)
	check(r.t, err)
	export := must(openExportReader(r.t.Context(), r.nbd("c"), client.ExportName{Volume: v.Name, At: id.name}))(r.t)
	defer export.close()
	return must(export.read(span{0, export.conn.Export.Size}))(r.t)
}

// removeSnapshot removes a snapshot of the claim with that name, even if the snapshot belongs to a group.
func (r *rig) removeSnapshot(claim, snapshot string) {
	r.t.Helper()
	request := client.SnapshotRequest{Name: must(parseSnapshotID(snapshot))(r.t).name, Remove: true, AsPlatform: true}
	must(r.admin.Snapshot(r.t.Context(), volumeName(claim), request))(r.t)
}

// changeRandomly writes, zeroes and trims some ranges. Many are unaligned, and some are longer than a snapshot's
// records of old contents.
func changeRandomly(t *testing.T, rng *rand.Rand, disk *client.Disk) {
	size := must(disk.Size())(t)
	for range 8 {
		off := rng.Int64N(size) &^ []int64{0, sectorBytes - 1, blockBytes - 1}[rng.IntN(3)]
		n := min(size-off, 1+rng.Int64N([]int64{100, 3 * blockBytes, 600 << 10}[rng.IntN(3)]))
		switch rng.IntN(4) {
		case 0:
			check(t, disk.Zero(off, n))
		case 1:
			check(t, disk.Trim(off, n))
		default:
			must(disk.WriteAt(bytes.Repeat([]byte{byte(1 + rng.IntN(255))}, int(n)), off))(t)
		}
	}
}

// randomHistory changes, grows and rolls back the volume of c, and returns the snapshots taken on the way that it has
// not deleted again. Some belong to a group with the claim other.
func (d *driver) randomHistory(rng *rand.Rand, c, other *claim) []string {
	t := d.t
	snapshots := []string{d.snapshot(c, c.name+"-first")}
	for i, event := range rng.Perm(6) {
		name := fmt.Sprintf("%s-%d", c.name, i)
		d.rig.change(c, func(disk *client.Disk) { changeRandomly(t, rng, disk) })
		switch event {
		case 0:
			c.CapacityBytes += mib
			must(d.rig.admin.Resize(t.Context(), volumeName(c.name), client.ResizeRequest{SizeBytes: c.CapacityBytes}))(t)
		case 1:
			to := must(parseSnapshotID(snapshots[rng.IntN(len(snapshots))]))(t)
			must(d.rig.admin.Rollback(t.Context(), volumeName(c.name), client.RollbackRequest{To: to.name, IgnoreSpace: true, Disconnect: true}))(t)
		case 2:
			deleted := d.snapshot(c, name+"-deleted")
			d.rig.change(c, func(disk *client.Disk) { changeRandomly(t, rng, disk) })
			check(t, d.deleteSnapshot(deleted))
		case 3:
			request := &csi.CreateVolumeGroupSnapshotRequest{Name: name, SourceVolumeIds: []string{c.VolumeId, other.VolumeId}}
			for _, s := range must(d.CreateVolumeGroupSnapshot(d.ctx(), request))(t).GroupSnapshot.Snapshots {
				if s.SourceVolumeId == c.VolumeId {
					snapshots = append(snapshots, s.SnapshotId)
				}
			}
			continue
		}
		snapshots = append(snapshots, d.snapshot(c, name))
	}
	return snapshots
}

// wantBackup does what a backup program does: it copies the listed ranges of target over base. It interrupts the list
// at a random byte, and resumes it there with the other driver.
func wantBackup(rng *rand.Rand, d, other *driver, q blockQuery, base, target []byte) {
	t := d.t
	t.Helper()
	q.most = rng.Int32N(4)
	list := must(d.blocks(q))(t)
	q.from = rng.Int64N(list.capacity + 1)
	rest := must(other.blocks(q))(t)
	backup := make([]byte, list.capacity)
	copy(backup, base)
	for _, s := range list.spans {
		if s.lo < q.from {
			copy(backup[s.lo:q.from], target[s.lo:s.hi])
		}
	}
	for _, s := range rest.spans {
		copy(backup[s.lo:], target[s.lo:s.hi])
	}
	if !bytes.Equal(backup, target) {
		t.Fatalf("%+v: the backup differs from the snapshot; listed were %v, and then %v", q, list, rest)
	}
}

func TestListedBlocksRebuildEverySnapshot(t *testing.T) {
	t.Parallel()
	seed := seeds.Next(t)
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	r := startRig(t, "abcd", time.Minute)
	d := r.startController("c")
	door := r.startController("d")
	other := d.create(claim{name: "other", mib: 1, fs: raw})
	source := ""
	// The clone has content before its first record, and c is only its witness.
	for _, c := range []claim{{name: "db"}, {name: "clone", parameters: map[string]string{"servers": "a,b", "witnesses": "c"}}} {
		c.mib = 3
		c.fs = raw
		c.snapshot = source
		snapshots := d.randomHistory(rng, d.create(c), other)
		var contents [][]byte
		for i, target := range snapshots {
			contents = append(contents, r.content(target))
			wantBackup(rng, d, door, blockQuery{target: target}, nil, contents[i])
			if i > 0 {
				wantBackup(rng, door, d, blockQuery{base: snapshots[i-1], target: target}, contents[i-1], contents[i])
				j := rng.IntN(i)
				wantBackup(rng, d, door, blockQuery{base: snapshots[j], target: target}, contents[j], contents[i])
			}
		}
		last := len(snapshots) - 1
		for i, base := range snapshots[:last] {
			r.removeSnapshot(c.name, base)
			wantBackup(rng, d, door, blockQuery{base: base, target: snapshots[i+1]}, contents[i], contents[i+1])
			wantBackup(rng, door, d, blockQuery{base: base, target: snapshots[last]}, contents[i], contents[last])
		}
		source = snapshots[last]
	}
}

func TestListsAreExactAndRefusalsHaveTheCodesOfTheSpecification(t *testing.T) {
	t.Parallel()
	r := startRig(t, "c", time.Minute)
	d := r.startController("c")
	db := d.create(claim{name: "db"})
	empty := d.snapshot(db, "empty")
	must(d.blocks(blockQuery{target: empty}))(t).want(t, "an empty snapshot", 16*mib)
	written := r.writeBlocks(db, 0, mib, 16*mib-blockBytes)
	monday := d.snapshot(db, "monday")
	must(d.blocks(blockQuery{target: monday}))(t).want(t, "allocated", 16*mib, written...)
	changed := r.writeBlocks(db, mib, 2*mib)
	tuesday := d.snapshot(db, "tuesday")
	r.writeBlocks(db, 3*mib)
	must(d.blocks(blockQuery{base: monday, target: tuesday, most: 1}))(t).want(t, "changed", 16*mib, changed...)
	must(d.blocks(blockQuery{base: monday, target: tuesday, from: 2*mib + 7}))(t).want(t, "from within a range", 16*mib, span{2*mib + 7, changed[1].hi})
	must(d.blocks(blockQuery{base: monday, target: tuesday, from: 16 * mib}))(t).want(t, "from the end", 16*mib)
	must(d.blocks(blockQuery{base: monday, target: monday}))(t).want(t, "the same snapshot twice", 16*mib)

	foreign := d.snapshot(d.create(claim{name: "other"}), "foreign")
	check(t, d.deleteSnapshot(empty))
	d.snapshot(db, "empty")
	for q, want := range map[blockQuery]codes.Code{
		{}:                                        codes.InvalidArgument,
		{base: monday}:                            codes.InvalidArgument,
		{target: monday, most: -1}:                codes.InvalidArgument,
		{base: tuesday, target: monday}:           codes.InvalidArgument,
		{base: monday, target: foreign}:           codes.InvalidArgument,
		{target: "nonsense"}:                      codes.NotFound,
		{base: "nonsense", target: monday}:        codes.NotFound,
		{target: empty}:                           codes.NotFound, // although a newer snapshot has its name
		{target: monday, from: -1}:                codes.OutOfRange,
		{target: monday, from: 16*mib + 1}:        codes.OutOfRange,
		{base: monday, target: tuesday, from: -1}: codes.OutOfRange,
	} {
		wantCode(t, fmt.Sprintf("%+v", q), errOf(d.blocks(q)), want)
	}
	noBase := must(d.GetMetadataDelta(d.ctx(), &csi.GetMetadataDeltaRequest{TargetSnapshotId: monday}))(t)
	wantCode(t, "a delta without a base", errOf(noBase.Recv()), codes.InvalidArgument)
}

func TestChangesSinceADeletedBaseAreListedOnlyIfTheyAreCertain(t *testing.T) {
	t.Parallel()
	r := startRig(t, "c", time.Minute)
	d := r.startController("c")
	db := d.create(claim{name: "db", fs: raw})
	r.writeBlocks(db, 0)
	monday := d.snapshot(db, "monday")
	check(t, d.deleteSnapshot(monday))
	changed := r.writeBlocks(db, mib, 2*mib)
	must(r.admin.Resize(t.Context(), volumeName("db"), client.ResizeRequest{SizeBytes: 17 * mib}))(t)
	tuesday := d.snapshot(db, "tuesday")
	// The second block is written again after the target, so its last change is not between the two snapshots.
	later := r.writeBlocks(db, 2*mib, 3*mib)
	want := []span{changed[0], changed[1], later[1], {16 * mib, 17 * mib}}
	delta := blockQuery{base: monday, target: tuesday}
	must(d.blocks(delta))(t).want(t, "since a deleted base", 17*mib, want...)

	// A history that a forced promotion has discarded may have had such snapshots.
	id := must(parseSnapshotID(monday))(t)
	for _, other := range []snapshotID{{id.volume, "csi-other", id.seq}, {id.volume, id.name, id.seq + 1}, {id.volume, id.name, 0}} {
		wantCode(t, other.String(), errOf(d.blocks(blockQuery{base: other.String(), target: tuesday})), codes.NotFound)
	}

	server := r.servers["c"]
	server.kill()
	server.start()
	r.awaitHealthy()
	must(d.blocks(delta))(t).want(t, "after a crash", 17*mib, want...)

	server.end(syscall.SIGTERM)
	check(t, os.RemoveAll(r.path("c/changes")))
	server.start()
	r.awaitHealthy()
	wantCode(t, "without the record of changes", errOf(d.blocks(delta)), codes.NotFound)
}

// luks2Head returns the start of a LUKS2 header with the given JSON of its segments.
func luks2Head(segments string) []byte {
	head := make([]byte, luksHeadBytes)
	copy(head, luksMagic+"\x00\x02")
	copy(head[luks2JSONAt:], `{"segments":{`+segments+`}}`)
	copy(head[luks2BackupAt:], luksBackupMagic)
	return head
}

const usualSegment = `"0":{"type":"crypt","offset":"16777216","size":"dynamic"}`

func TestEncryptedClaimIsListedAsItsPodSeesIt(t *testing.T) {
	t.Parallel()
	r := startRig(t, "c", time.Minute)
	d := r.startController("c")
	db := d.create(claim{name: "db", mib: 64, fs: raw})
	storeRecord := func(encryption string) {
		note := (&record{PV: "db", Modes: "ReadWriteOnce", Encryption: encryption}).String()
		check(t, cluster{r.admin}.setWithRetry(t.Context(), "", volumeName("db"), client.SetRequest{Claim: &note}))
	}
	r.write(db, luks2Head(usualSegment))
	monday := d.snapshot(db, "monday")
	stored := r.writeBlocks(db, sizeLUKS, 20*mib)
	tuesday := d.snapshot(db, "tuesday")
	r.write(db, luks2Head(usualSegment))
	wednesday := d.snapshot(db, "wednesday")
	delta := blockQuery{base: monday, target: tuesday}

	wantCode(t, "without a record of the claim", errOf(d.blocks(delta)), codes.FailedPrecondition)
	storeRecord("")
	must(d.blocks(delta))(t).want(t, "a header that the pod wrote", 64*mib, stored...)
	storeRecord(luks)
	must(d.blocks(delta))(t).want(t, "changed", 48*mib, span{0, blockBytes}, span{4 * mib, 4*mib + blockBytes})
	delta.from = 4*mib + 1
	must(d.blocks(delta))(t).want(t, "resumed", 48*mib, span{delta.from, 4*mib + blockBytes})
	must(d.blocks(blockQuery{target: tuesday}))(t).want(t, "allocated", 48*mib, span{0, 48 * mib})
	must(d.blocks(blockQuery{base: tuesday, target: wednesday, from: mib}))(t).want(t, "after a new header", 48*mib, span{mib, 48 * mib})
	wantCode(t, "beyond the decrypted device", errOf(d.blocks(blockQuery{target: tuesday, from: 49 * mib})), codes.OutOfRange)

	check(t, d.deleteSnapshot(tuesday))
	check(t, d.deleteSnapshot(wednesday))
	r.writeBlocks(db, 21*mib)
	thursday := d.snapshot(db, "thursday")
	must(d.blocks(blockQuery{base: wednesday, target: thursday}))(t).want(t, "since a deleted base", 48*mib, span{5 * mib, 5*mib + blockBytes})
	must(d.blocks(blockQuery{base: tuesday, target: thursday}))(t).want(t, "since a deleted base with another header", 48*mib, span{0, 48 * mib})
}

func TestUnusualLUKSHeaderIsRefused(t *testing.T) {
	for what, head := range map[string][]byte{
		"re-encryption": luks2Head(usualSegment + `,"1":{"offset":"33554432","size":"dynamic"}`),
		"integrity":     luks2Head(`"0":{"offset":"16777216","size":"dynamic","integrity":{"type":"hmac(sha256)"}}`),
		"a fixed size":  luks2Head(`"0":{"offset":"16777216","size":"4096"}`),
		"broken JSON":   luks2Head(`"0":`),
		"only a backup": append([]byte{0}, luks2Head(usualSegment)[1:]...),
		"a short head":  []byte(luksMagic),
	} {
		if offset, err := luksDataOffset(head); err == nil || !hasLUKSHeader(head) {
			t.Errorf("%s: got offset %d and %v, and header %t; want an error about a header", what, offset, err, hasLUKSHeader(head))
		}
	}
}

func TestHeadersOfCryptsetupAreUnderstood(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("cryptsetup"); err != nil {
		t.Skip("needs cryptsetup")
	}
	for kind, want := range map[string]int64{"luks1": 2 * mib, "luks2": sizeLUKS} {
		path := filepath.Join(t.TempDir(), kind)
		check(t, os.WriteFile(path, nil, 0o600))
		check(t, os.Truncate(path, 17*mib))
		check(t, cryptsetup("secret", "luksFormat", "--batch-mode", "--disable-locks", "--type="+kind, "--key-file=-",
			"--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", path))
		if got := must(luksDataOffset(must(os.ReadFile(path))(t)[:luksHeadBytes]))(t); got != want {
			t.Errorf("%s: the data begins at %d, want %d", kind, got, want)
		}
	}
}

func TestMillionsOfRangesAreSentAsTheyCome(t *testing.T) {
	const capacity = 16 << 40
	const blocks = 2 << 20
	var sent, total int64
	w := rangeWriter{capacity: capacity, batchMax: rangesMax, send: func(_ int64, ranges []*csi.BlockMetadata) error {
		for _, b := range ranges {
			sent++
			total += b.SizeBytes
		}
		return nil
	}}
	for i := range int64(blocks) {
		check(t, w.add(span{2 * i * blockBytes, (2*i + 1) * blockBytes}))
		if i-sent > rangesMax {
			t.Fatalf("only %d of %d ranges are sent", sent, i)
		}
	}
	check(t, w.add(span{capacity / 2, 2 * capacity}))
	check(t, w.finish())
	if sent != blocks+capacity/2/rangeBytesMax || total != blocks*blockBytes+capacity/2 {
		t.Errorf("sent %d ranges with %d bytes", sent, total)
	}
}
