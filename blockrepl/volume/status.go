package volume

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/prometheus/client_golang/prometheus"
)

// Comes from: this server's disks, clients and links. Does: collects facts that the state machine lacks or
// learns late. Goes to: package admin, which combines them with the replica's Status.

// statusTimeout bounds StatusSoon.
const statusTimeout = 2 * time.Second

// StatusSoon is Status with a short timeout, so that commands respond even if the loop hangs.
func (v *Volume) StatusSoon(ctx context.Context) (replica.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return v.Status(ctx)
}

// Local is a volume's status outside the state machine. It is available even if the loop hangs.
type Local struct {
	Image, DataDir string // paths of the image and of the directory that holds the journal
	ImagePlace     string // Image, or the setting that names its thin pool
	SizeBytes      int64
	Clients        []client.ClientStatus
	ShutOut        []ShutOut
	Work           *client.WorkStatus // nil if none is running

	Retry         time.Duration         // the longest interval between attempts to open the image
	Late          string                // the last error from opening the image, while that is being retried
	DiskNext      client.Advice         // the operator's next step, if the image's disk is the cause of Late
	DiskFault     *DiskFault            // the error in Late in structured form, if it comes from the image's disk
	Unseen        string                // why the image is distrusted, while it is being scanned for content
	FoundImage    string                // the path of a found image of the volume, while this copy is blank
	JournalFull   bool                  // numbered records are waiting in memory for space
	ImageFull     bool                  // committed records are waiting for space in the image
	GoesBack      bool                  // a rollback is running; its undo data needs space too
	RollbackStall *RollbackStall        // set on the master if the rollback cannot proceed
	Hangs         time.Duration         // how long the image has been hanging, or 0
	Missing       []Missing             // files that were deleted or moved under the server
	Unreadable    Unreadable            // read errors of the image
	Verify        *client.VerifyFinding // differences between copies that no scrub could repair, or nil
	Scrub         *client.ScrubStatus   // nil without an image

	Snapshots        *client.SnapshotStatus // nil unless this server lacks a named snapshot
	SnapshotFindings []transfer.Finding

	Counters map[string]uint64 // in addition to those of replica.Status
}

// DiskFault says why a disk keeps an image from being opened.
type DiskFault struct {
	Disk, Why string
	Obstacle  string // why the copy cannot be rebuilt on another disk, or ""
}

// Unreadable describes read errors of an image that the volume depends on.
type Unreadable struct {
	Reads uint64 // client reads that failed because no peer could serve them
	Last  string // the error of the newest such read
	// Stuck is the peer whose resync is blocked by a read error, or zero.
	Stuck record.ServerID
	Why   string
}

func (v *Volume) unreadable() Unreadable {
	u := &v.readErrors
	u.mu.Lock()
	defer u.mu.Unlock()
	stuck, why := v.transfers.answerer.Stuck()
	return Unreadable{u.n, u.last, stuck, why}
}

// Local returns the local status without blocking.
func (v *Volume) Local() Local {
	l := Local{
		Image: v.opt.Image, ImagePlace: v.imagePlace(), DataDir: v.Store().LogHome, SizeBytes: v.published.size.Load(), Clients: v.clients.status(), Work: v.working(),
		JournalFull: v.FreeSpace.Full(space.InJournal), ImageFull: v.FreeSpace.Full(space.InImage), Hangs: v.imageHangs(), Unreadable: v.unreadable(), Verify: v.Scrubber.Finding(), Scrub: v.Scrubber.Status(),
		Retry: reopenMax, Counters: map[string]uint64{"resync_bytes": v.transfers.answerer.Sent(), "records_mended": v.transfers.mender.Count(),
			"resync_queries_dropped": v.transfers.answerer.Dropped()},
	}
	l.Snapshots, l.SnapshotFindings = v.snapshotTransfers.Status()
	if v.tailer != nil {
		v.tailer.Advise(l.SnapshotFindings)
	}
	l.Counters["bookmark_bytes_fetched"] = v.snapshotTransfers.Received()
	l.Counters["image_reads_failed"] = l.Unreadable.Reads + v.readErrors.lost.Load()
	if why := v.fault.openErr.Load(); why != nil && !v.votesOnly() {
		l.Late, l.DiskNext, l.DiskFault = v.explainClosed(*why)
	}
	l.Missing = v.missing()
	l.ShutOut = v.shutOuts.trying(v.host.Clock())
	if v.scanning.Load() {
		l.Unseen = unknownContentText(v.opt.Image)
	}
	if v.UUID().IsZero() {
		found, _ := v.host.Disks.FoundOf(v.ID())
		l.FoundImage = found.Path
	}
	l.GoesBack = v.PendingRollback() != nil
	l.RollbackStall = v.rollbackStall.Load()
	return l
}

func (cs *clients) status() []client.ClientStatus {
	list := []client.ClientStatus{}
	for _, c := range cs.list() {
		list = append(list, client.ClientStatus{
			Addr: c.info.Addr, Host: c.info.Host, Identity: c.info.Identity, Since: c.since,
			Reads: c.reads.Load(), Writes: c.writes.Load(), ReadOnly: c.readOnly,
		})
	}
	return list
}

// Journal is the volume's journal, nil until the volume has one.
func (v *Volume) Journal() *journal.Log { return v.log.Load() }

// imageHangs returns how long a read, write or fsync of the image has been blocked, if that exceeds the I/O timeout, and
// otherwise 0. Peers cannot see such a hang, because the journal still accepts every write. The image does not fail,
// because the disk may just be slow.
func (v *Volume) imageHangs() time.Duration {
	if d := max(v.Applier.Waits(), v.Checkpointer.Waits()); d > v.host.IOTimeout {
		return d.Round(time.Second)
	}
	if v.lateReads.Load() > 0 {
		return v.host.IOTimeout
	}
	return 0
}

// DiskBlocks reports whether writes wait for a disk that is full or hangs.
func (v *Volume) DiskBlocks() bool {
	return v.FreeSpace.Full(space.InJournal) || v.FreeSpace.Full(space.InImage) || v.imageHangs() > 0
}

// ages caches the time of the oldest record that each peer lacks, so that Lag reads a stalled peer's record from the
// journal only once.
type ages struct {
	mu sync.Mutex // not held while the journal is read
	of map[record.ServerID]oldestMissing
}

// oldestMissing is the oldest record that a peer lacks.
type oldestMissing struct {
	seq  record.Seq
	time int64 // when it was numbered, ns since 1970
}

// Lag returns the age of the oldest record that p lacks, or a lower bound if that has been trimmed. It
// returns 0 if p is current or the age is unknown. A journal that hangs is not read.
func (v *Volume) Lag(p *replica.PeerStatus, status *replica.Status) time.Duration {
	log := v.log.Load()
	if p.LagRecords == 0 || log == nil {
		return 0
	}
	seq := max(p.Durable+1, log.First())
	v.ages.mu.Lock()
	known := v.ages.of[p.Server]
	v.ages.mu.Unlock()
	if known.seq != seq && !status.Hangs {
		rec, err := log.Get(seq)
		if err != nil { // not written yet, just trimmed, or damaged: the next status looks again
			return 0
		}
		known = oldestMissing{seq, rec.Time}
		v.ages.mu.Lock()
		if v.ages.of == nil {
			v.ages.of = map[record.ServerID]oldestMissing{}
		}
		v.ages.of[p.Server] = known
		v.ages.mu.Unlock()
	}
	if known.seq == 0 {
		return 0
	}
	return max(0, v.host.Wall().Sub(time.Unix(0, known.time))) // the clock may have been set back
}

// Loss estimates what promoting this server would lose. since is an upper bound on the age of the oldest write that may
// be missing here, or negative if that is unknown. bytes estimates the missing bytes. Writes since the last contact
// with the master cannot be counted.
//
// The bound is the age of the newest record that all sides share. The master's silence is no bound, because a server
// that answers may have been reinstalled, or may have excluded this one long ago.
func (v *Volume) Loss(r *promotion.Report) (since time.Duration, bytes int64) {
	log := v.log.Load()
	if log == nil {
		return -1, 0
	}
	if kept := log.Last().Seq + 1 - log.First(); kept > 0 && r.MissingFirst != 0 {
		bytes = log.Bytes() / int64(kept) * int64(r.MissingLast+1-r.MissingFirst)
	}
	rec, err := log.Get(min(r.Shared, log.Last().Seq))
	if err != nil { // there is no shared record, or it has been trimmed
		return -1, bytes
	}
	age := v.host.Wall().Sub(time.Unix(0, rec.Time))
	if age < 0 { // one of the clocks is wrong
		return -1, bytes
	}
	return max(age, time.Duration(r.SilentFor), time.Millisecond), bytes
}

// unreadable counts the client reads that failed on the last in-sync server, and keeps the last error.
type unreadable struct {
	mu   sync.Mutex
	n    uint64
	last string

	lost atomic.Uint64 // counts, apart from n, the failed reads of blocks that the Scrubber reports as lost
}

func (u *unreadable) note(v *Volume, err *image.Error) {
	u.mu.Lock()
	u.n++
	first := u.n == 1
	u.last = err.Error()
	u.mu.Unlock()
	if first {
		v.logr.Error("image cannot be read, and no other server is in sync; the client gets an error", "err", err)
	}
}

// Look returns the status, the attached clients, and the record number (generation) of the last attachment. It reads
// all three at the same moment.
func (v *Volume) Look(ctx context.Context) (replica.Status, []writers.Entry, record.Seq, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	type look struct {
		status   replica.Status
		attached []writers.Entry
		newest   record.Seq
	}
	l, err := askLoop(ctx, v, func() look {
		attached, newest := v.rep.Attachments()
		return look{v.rep.Status(v.host.Clock()), attached, newest}
	})
	return l.status, l.attached, l.newest, err
}

// UnreadableFor returns the member whose resync is blocked by a read error of the local image, or zero.
func (v *Volume) UnreadableFor() record.ServerID { return v.unreadable().Stuck }

// MoveWaits returns why a planned move has not ended although its new member is in sync, or "". next is set if the
// operator must act.
func (v *Volume) MoveWaits() (why, next string) { return v.snapshotTransfers.MoveWaits() }

// CollectTimings sends the volume's latency histograms to ch.
func (v *Volume) CollectTimings(ch chan<- prometheus.Metric) {
	v.times.Collect(v.Name(), ch)
}

// Traffic returns the bytes read and written by local clients, and the bytes sent for resyncs.
func (v *Volume) Traffic() (read, written, resynced uint64) {
	read, written = v.times.Bytes()
	return read, written, v.transfers.answerer.Sent()
}

// Reflinked returns the bytes that the image took from the journal without writing them again.
func (v *Volume) Reflinked() uint64 {
	if v.Image == nil {
		return 0
	}
	return uint64(v.Image.Reflinked())
}

// Requests returns the number of completed reads and changes of local clients.
func (v *Volume) Requests() (reads, writes uint64) {
	return v.times.Requests()
}

// work is a running operation over the whole image, such as a scrub or a resize. The field what is its name in the
// status.
type work struct {
	*jobs.Job
	what string
}

// workKinds maps the name of an operation in the status to its name in the list of jobs, where the two differ. The
// status keeps its released names.
var workKinds = map[string]string{"verify": "scrub", "archive": "backup base", "look": "check image", "compare": "drill"}

// BeginWork shows an operation over total bytes in the list of jobs. The volume's status shows it too, until a newer
// operation begins.
func (v *Volume) BeginWork(what string, total int64) *jobs.Job {
	j := v.jobs.Begin(cmp.Or(workKinds[what], what), total)
	v.work.Store(&work{j, what})
	return j
}

// working returns the progress of the operation from the last BeginWork, or nil if that is not running.
func (v *Volume) working() *client.WorkStatus {
	if w := v.work.Load(); w != nil {
		if j := w.Report(); j.State == client.JobRunning {
			return &client.WorkStatus{What: w.what, DoneBytes: j.DoneBytes, TotalBytes: j.TotalBytes, LeftSeconds: j.LeftSeconds, Waits: j.Obstacle}
		}
	}
	return nil
}
