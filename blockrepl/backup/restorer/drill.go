package restorer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the archive drill command. Does: takes a snapshot, restores that moment from the archive into a
// scratch volume, compares the two, and deletes both. Goes to: a report.
//
// The drill runs on the master, which serializes the drills of a volume and cleans up even if the command is
// killed. The snapshot and the scratch volume are named after the volume's UUID, so the next drill finds whatever
// a crashed server left behind.

// compareBytes is how much of the two volumes a drill compares at a time.
const compareBytes = 1 << 20

const (
	// drillSnapshotKeep is the time after which the snapshot of a drill expires, in case the server crashes and no
	// later drill removes the snapshot.
	drillSnapshotKeep = 7 * 24 * time.Hour
	// drillCleanupTimeout bounds the cleanup, which outlives a canceled request.
	drillCleanupTimeout = time.Minute
)

// drillFailure is a fault of the archive, as opposed to an error that prevented the drill.
type drillFailure struct{ error }

// drill is one run of Drill.
type drill struct {
	*Service
	v       *volume.Volume
	name    string            // of both the snapshot and the scratch volume
	servers []record.ServerID // of the scratch volume, this one first
	scratch record.VolumeID   // zero until the scratch volume is created
	request client.DrillRequest
	report  client.DrillReport
}

// Drill proves that v can be restored from its archive. A fault of the archive is returned in the report's
// Failure; an error means that the drill could not run. A dry run takes the same steps up to the creation of the scratch
// volume, but changes nothing.
func (s *Service) Drill(ctx context.Context, v *volume.Volume, q client.DrillRequest) (r client.DrillReport, err error) {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return r, err
	}
	if master := status.Config.Master(); master != status.Self && !master.IsZero() {
		return r, &replica.ElsewhereError{Server: master}
	}
	if st := v.Archived(); st == nil {
		return r, fmt.Errorf("%w: server %s does not archive %s; see docs/backup/archive.md", replica.ErrRefused, status.Self, v.Name())
	} else if st.LeftOut != "" {
		return r, fmt.Errorf("%w: %s is not archived: %s", replica.ErrRefused, v.Name(), st.LeftOut)
	} else if st.Unused {
		return r, fmt.Errorf("%w: no client has written to %s, so the archive has no data of it", replica.ErrRefused, v.Name())
	}
	d := &drill{Service: s, v: v, name: client.DrillName(v.UUID().String()), servers: []record.ServerID{status.Self}, request: q}
	for _, m := range status.Config.InSync {
		if m.ID != status.Self {
			d.servers = append(d.servers, m.ID)
		}
	}
	var running bool
	if q.DryRun { // it must not keep a drill from starting
		running = s.populate.Runs(d.name)
	} else {
		var end func()
		end, running = s.populate.StartOnce(ctx, d.name)
		defer end()
	}
	// Ask the other members too, because a former master may still be running a drill.
	runsThere := func(id record.ServerID) bool { return id != status.Self && s.populate.RunsAt(ctx, id, d.name) }
	if running || slices.ContainsFunc(status.Config.MemberIDs(), runsThere) {
		return r, fault.Because(client.CauseInUse, fmt.Errorf("%w: a drill of %s is already running", replica.ErrRefused, v.Name()))
	}
	if err := d.removeLeftovers(ctx); err != nil {
		return r, fmt.Errorf("clean up after an earlier drill: %w", err)
	}

	began := time.Now()
	err = d.run(ctx)
	if failure, ok := errors.AsType[drillFailure](err); ok && ctx.Err() == nil {
		d.report.Failure = failure.Error()
		err = nil
	}
	d.report.Volume = v.Name()
	if q.DryRun {
		return d.report, err
	}
	if d.report.Failure != "" {
		v.Warn("restore drill failed", "err", d.report.Failure)
	}
	if left := d.cleanUp(ctx, d.scratch, d.report.Number); left != nil {
		d.report.CleanupError = left.Error()
		v.Warn("restore drill could not clean up; the next drill retries", "err", left)
		if err != nil { // the caller gets no report then
			err = fmt.Errorf("%w: %w; the drill could not clean up either, which the next drill retries: %v", replica.ErrIncomplete, err, left)
		}
	}
	d.report.Seconds = time.Since(began).Seconds()
	return d.report, err
}

func (d *drill) run(ctx context.Context) error {
	if !d.request.AsOf.IsZero() {
		return d.runAsOf(ctx)
	}
	if err := d.awaitArchived(ctx, 0); err != nil { // a snapshot older than the first base is not restorable
		return drillFailure{err}
	}
	snapshot, err := d.snapshot(ctx, client.SnapshotRequest{Name: d.name, KeepSeconds: int64(drillSnapshotKeep.Seconds()), DryRun: d.request.DryRun})
	if err != nil && !d.meetsLeftover(err) {
		return err
	}
	if d.request.DryRun {
		snapshot.Seq = uint64(d.v.State().Committed)
		snapshot.SizeBytes = d.v.State().Size
	}
	d.report.Number = snapshot.Seq
	d.report.Time = snapshot.Time
	d.report.SizeBytes = snapshot.SizeBytes
	if err := d.awaitArchived(ctx, snapshot.Seq); err != nil {
		return drillFailure{err}
	}
	scratch, err := d.restore(ctx, strconv.FormatUint(snapshot.Seq, 10))
	if err != nil || d.request.DryRun {
		return err
	}
	if err := d.compare(ctx, scratch, snapshot); err != nil {
		return err
	}
	d.report.Passed = true
	return nil
}

// runAsOf restores the newest state that the bucket had at an earlier time. It compares nothing, because the volume
// has changed since.
func (d *drill) runAsOf(ctx context.Context) error {
	if _, _, err := d.server.OpenArchive(client.ArchivePlace{AsOf: d.request.AsOf}); err != nil {
		return err
	}
	d.report.AsOf = d.request.AsOf
	_, err := d.restore(ctx, "")
	d.report.Passed = err == nil && !d.request.DryRun
	return err
}

// meetsLeftover reports whether a dry run has failed only because it has not removed what an earlier drill has left.
func (d *drill) meetsLeftover(err error) bool {
	return d.request.DryRun && operation.FailureOf(err).Body.Cause == client.CauseExists
}

// snapshot sends a snapshot request to the volume's master. It locates the master each time, because the master may
// change during the drill.
func (d *drill) snapshot(ctx context.Context, q client.SnapshotRequest) (client.Snapshot, error) {
	at, _ := d.server.Lifecycle().Locate(ctx, d.v.Name(), d.v.UUID()) // on an error the request goes to this server, which reports the reason
	r, err := server.SnapshotRoute.On(d.v.Name(), d.v.UUID()).Command(ctx, d.server.Relay, cmp.Or(at.Master, d.server.ID()), q)
	return r.Snapshot, err
}

// restore creates the scratch volume, and restores the archived state of that moment into it. It thus takes
// the steps of a restore into an existing volume, which is slower than one into a new volume.
func (d *drill) restore(ctx context.Context, moment string) (*volume.Volume, error) {
	began := time.Now()
	q := client.FromArchiveRequest{Volume: d.v.UUID().String(), To: moment}
	q.AsOf = d.request.AsOf
	plan, err := d.PlanRestore(ctx, d.name, &q)
	if err != nil {
		return nil, drillFailure{err}
	}
	o := volume.Options{Name: d.name, Size: max(plan.VolumeBytes, d.report.SizeBytes), Servers: d.servers}
	o.Template.DataBytes = max(plan.DataBytes, d.v.DataBytes()) // the plan has only an estimate
	o.NoMajority = d.request.NoMajority
	create := d.server.CreateVolume
	if d.request.DryRun {
		create = d.server.PlanVolume
	}
	if o, err = create(ctx, o, d.request.IgnoreSpace); err != nil && !d.meetsLeftover(err) {
		return nil, fmt.Errorf("create the scratch volume: %w", err)
	}
	if d.request.DryRun {
		d.report = client.DrillReport{AsOf: q.AsOf, Number: plan.Number, Time: plan.Time, SizeBytes: o.Size, Servers: roster.Strings(d.servers)}
		return nil, nil
	}
	d.scratch = o.UUID
	scratch := d.server.VolumeByID(d.scratch)
	if scratch == nil {
		return nil, fmt.Errorf("scratch volume %s was removed", d.name)
	}
	q.IgnoreSpace = d.request.IgnoreSpace
	r, err := d.FromArchive(ctx, scratch, q)
	if err != nil {
		return nil, drillFailure{err}
	}
	if moment == "" {
		d.report.Number = r.Number
		d.report.Time = r.Time
		d.report.SizeBytes = r.VolumeBytes
	}
	d.report.Servers = r.Servers
	d.report.WrittenBytes = r.WrittenBytes
	d.report.RestoreSeconds = time.Since(began).Seconds()
	return scratch, nil
}

// compare returns a drillFailure at the first byte in which the scratch volume differs from the snapshot.
func (d *drill) compare(ctx context.Context, scratch *volume.Volume, snapshot client.Snapshot) error {
	old, err := d.v.PointInTime().OpenSnapshot(ctx, snapshot)
	if err != nil {
		return err
	}
	defer old.Close()
	conn, err := scratch.ConnectSelf(ctx, volume.InitIdentity)
	if err != nil {
		return err
	}
	defer conn.Close()
	size := d.report.SizeBytes
	work := scratch.BeginWork("compare", size)
	defer work.End()
	got := make([]byte, compareBytes)
	want := make([]byte, compareBytes)
	for off, n := int64(0), int64(0); off < size; off += n {
		work.Reach(off)
		if n, err = commonHole(ctx, old, conn, off, size); err != nil {
			return err
		} else if n > 0 {
			continue
		}
		n = min(compareBytes, size-off)
		err := conn.Gate().Do(ctx, n, func() error {
			return errors.Join(ctx.Err(), old.ReadAt(ctx, want[:n], off), conn.ReadSparse(ctx, got[:n], off))
		})
		if err != nil {
			return fmt.Errorf("compare at byte %d: %w", off, err)
		}
		if !bytes.Equal(got[:n], want[:n]) {
			for i := 0; got[i] == want[i]; i++ {
				off++
			}
			return drillFailure{fmt.Errorf("the restored volume differs from the copy on server %s at byte %d", old.Server(), off)}
		}
	}
	return nil
}

// commonHole returns the length of the range at off that is unallocated in both the snapshot old and the volume behind
// conn.
func commonHole(ctx context.Context, old *pointintime.Reader, conn *volume.Conn, off, end int64) (int64, error) {
	n, err := old.Zeroes(ctx, off, end)
	if n == 0 || err != nil {
		return 0, err
	}
	list, err := conn.Extents(ctx, off, n, 1)
	if err != nil || len(list) == 0 || !list[0].Hole {
		return 0, err
	}
	return min(n, list[0].Hi-off), nil
}

// removeLeftovers deletes the scratch volume and the snapshot of a drill whose server crashed.
func (d *drill) removeLeftovers(ctx context.Context) error {
	at, _ := d.server.Lifecycle().Locate(ctx, d.name, record.VolumeID{}) // at.ID stays zero if no scratch volume is left
	if v := d.server.Volume(d.name); v != nil {
		if table, err := v.Writers(ctx); err == nil && populate.WriterGenerations(table).Client() != "" {
			return finding.Errorf("%w; rename it, or if nobody needs it: %v", populate.WriterGenerations(table).CheckUnused(d.name), finding.Run("volume remove", d.name))
		}
	}
	return d.cleanUp(ctx, at.ID, 0)
}

// cleanUp deletes a scratch volume and the drill's snapshot if they exist, even after ctx has ended. If number is not
// 0, it deletes the snapshot only if the snapshot has that record number.
func (d *drill) cleanUp(ctx context.Context, scratch record.VolumeID, number uint64) error {
	if d.request.DryRun {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drillCleanupTimeout)
	defer cancel()
	var errs []error
	remove := func(name string, id record.VolumeID) {
		_, err := server.RemoveRoute.On(name, id).Command(ctx, d.server.Relay, d.server.ID(), client.RemoveRequest{Disconnect: true, NoMajority: true, AcceptLoss: true})
		if e, refused := errors.AsType[*client.CommandError](err); err != nil && !(refused && e.Code == client.CodeNotFound) {
			errs = append(errs, fmt.Errorf("remove volume %s: %w", name, err))
		}
	}
	if !scratch.IsZero() {
		remove(d.name, scratch)
	}
	for _, e := range d.server.Lifecycle().Removed() {
		if e.UUID == scratch || number == 0 && e.Name == d.name { // delete it for good, or the removed volume would occupy its space for a week
			remove(e.Aside(e.Name), record.VolumeID{})
		}
	}
	isOurs := func(b client.Snapshot) bool { return b.Name == d.name && (number == 0 || b.Seq == number) }
	if list := d.v.PointInTime().AllSnapshots(ctx); slices.ContainsFunc(list.Snapshots, isOurs) {
		if _, err := d.snapshot(ctx, client.SnapshotRequest{Name: d.name, Remove: true}); err != nil {
			errs = append(errs, fmt.Errorf("remove snapshot %s: %w", d.name, err))
		}
	}
	return errors.Join(errs...)
}

// awaitArchived waits until the records up to number can be restored from the archive.
func (d *drill) awaitArchived(ctx context.Context, number uint64) error {
	if up := uploader.Of(d.v); up != nil {
		if err := up.Await(ctx, number); !errors.Is(err, uploader.ErrIdle) {
			return err
		}
	}
	return fmt.Errorf("server %s does not archive %s", d.server.ID(), d.v.Name())
}
