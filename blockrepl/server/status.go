package server

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: this server's disks, clients and links. Does: collects facts that the state machine lacks or
// learns late. Goes to: package admin, which combines them with the View into the status.

// ErrBadRequest marks an invalid request; a retry cannot succeed.
var ErrBadRequest = lifecycle.ErrBadRequest

// ErrNotFound means that a volume, record or quarantine does not exist.
var ErrNotFound = lifecycle.ErrNotFound

// viewTimeout bounds ViewSoon.
const viewTimeout = 2 * time.Second

// ViewSoon is View with a short timeout, so that commands respond even if the loop hangs.
func (v *Volume) ViewSoon(ctx context.Context) (replica.View, error) {
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	return v.View(ctx)
}

// Local is a volume's status outside the state machine. It is available even if the loop hangs.
type Local struct {
	Image, DataDir string // paths of the image and of the directory that holds the journal
	ImagePlace     string // Image, or the setting that names its thin pool
	SizeBytes      int64
	Clients        []client.ClientStatus
	Clash          string             // describes two clients that seem to share an identity, if any
	Work           *client.WorkStatus // nil if none is running

	Retry         time.Duration         // the longest interval between attempts to open the image
	Late          string                // the last error of opening it, while it is being retried
	Unseen        string                // why the image is distrusted, while it is being scanned for content
	JournalFull   bool                  // numbered records are waiting in memory for space
	ImageFull     bool                  // committed records are waiting for space in the image
	GoesBack      bool                  // a rollback is running; its undo data needs space too
	RollbackStall *RollbackStall        // set on the master if the rollback cannot proceed
	Kept          string                // the largest removed volume that this server keeps; "": none
	Hangs         time.Duration         // how long the image has been hanging, or 0
	Unreadable    Unreadable            // read errors of the image
	Verify        *client.VerifyFinding // differences found by verify, or nil

	Counters map[string]uint64 // in addition to the View's
}

// Unreadable describes read errors of an image that the volume depends on.
type Unreadable struct {
	Reads uint64 // client reads that failed because no peer could serve them
	Last  string // the newest of them
	// Stuck is the peer whose resync is blocked by a read error, or zero.
	Stuck record.ServerID
	Why   string
}

func (v *Volume) unreadable() Unreadable {
	u := &v.readErrors
	u.mu.Lock()
	defer u.mu.Unlock()
	stuck, why := v.answerer.Stuck()
	return Unreadable{u.n, u.last, stuck, why}
}

// Local returns the local status without blocking.
func (v *Volume) Local() Local {
	l := Local{
		Image: v.opt.Image, ImagePlace: v.imagePlace(), DataDir: v.s.opt.journalHome(), SizeBytes: v.size.Load(), Clients: v.clients.status(), Work: v.working(),
		JournalFull: v.room.Full(space.InJournal), ImageFull: v.room.Full(space.InImage), Hangs: v.imageHangs(), Unreadable: v.unreadable(), Verify: v.finding.Now(),
		Retry: reopenMax, Counters: map[string]uint64{"resync_bytes": v.answerer.Sent(), "records_mended": v.repairer.Count(),
			"resync_queries_dropped": v.answerer.Dropped()},
	}
	l.Counters["image_reads_failed"] = l.Unreadable.Reads
	if why := v.openErr.Load(); why != nil {
		l.Late = *why
	}
	if v.scanning.Load() {
		l.Unseen = unseen(v.opt.Image)
	}
	l.GoesBack, l.RollbackStall = v.PendingRollback() != nil, v.rollbackStall.Load()
	var size int64
	for _, e := range v.s.lifecycle.Removed() {
		if e.Size > size {
			l.Kept, size = e.Aside(e.Name), e.Size
		}
	}
	if t := v.clients.clash.Load(); t != nil {
		l.Clash = t.text()
	}
	return l
}

func (cs *clients) status() []client.ClientStatus {
	list := []client.ClientStatus{}
	for _, c := range cs.list() {
		list = append(list, client.ClientStatus{
			Addr: c.info.Addr, Identity: c.info.Identity, Since: c.since,
			Reads: c.reads.Load(), Writes: c.writes.Load(), ReadOnly: c.readOnly,
		})
	}
	return list
}

// Lag returns the age of the oldest record that peer p lacks.
func (v *Volume) Lag(p *replica.PeerView, view *replica.View) time.Duration {
	return v.lag(p, view.Hangs)
}

// Journal is the volume's journal, nil until the volume has one.
func (v *Volume) Journal() *journal.Log { return v.log.Load() }

// Others returns the ids of all peers, unordered.
func (s *Server) Others() []record.ServerID { return s.links.Others() }

// Links returns the link status of each peer, sorted by id.
func (s *Server) Links() []client.LinkStatus {
	list := []client.LinkStatus{}
	for _, id := range s.links.Others() {
		l := client.LinkStatus{Server: id.String()}
		l.Reason, _ = s.links.Status(id)
		if up := s.links.To(id); up != nil {
			l.Up, l.UpSeconds = true, int64(s.opt.Clock().Sub(up.Since()).Seconds())
		}
		list = append(list, l)
	}
	slices.SortFunc(list, func(a, b client.LinkStatus) int { return strings.Compare(a.Server, b.Server) })
	return list
}

// Link returns the reason why the link to a peer is down, or "", and the number of short-lived links.
func (s *Server) Link(id record.ServerID) (trouble string, flaps uint64) { return s.links.Status(id) }
