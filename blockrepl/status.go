package blockrepl

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the disks, clients and links of this server, of which the state machine knows
// nothing, or only later. Does: says it as facts. Goes to: package admin, which puts it into the
// status beside what View says.

// ErrBadRequest says that what was asked for makes no sense, now or later.
var ErrBadRequest = lifecycle.ErrBadRequest

// ErrNotFound says that a volume, record or quarantine is not there.
var ErrNotFound = lifecycle.ErrNotFound

// viewTimeout bounds how long a volume's loop may take to answer people.
const viewTimeout = 2 * time.Second

// ViewSoon is View for people, who must have an answer when the loop gives none.
func (v *Volume) ViewSoon(ctx context.Context) (replica.View, error) {
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	return v.View(ctx)
}

// Local is what this server knows of a volume beside its state machine. It is there also while
// the loop does not answer.
type Local struct {
	Image, DataDir string // where the image lies, and the journal
	SizeBytes      int64
	Clients        []client.ClientStatus
	Clash          string             // why two connections look like two clients under one name; "": none do
	Work           *client.WorkStatus // nil: none is under way

	Retry         time.Duration         // an image that could not be opened is tried again within this
	Late          string                // why the image could not be opened the last time; "": it is not tried again
	Unseen        string                // why an image is not believed that is being read for that; "": none is
	JournalFull   bool                  // what was numbered waits in memory for room
	ImageFull     bool                  // what is committed waits for room in the image
	GoesBack      bool                  // to a bookmark: what it held before needs room, too
	RollbackStall *RollbackStall        // why that gets no further; nil: it does, or another server is the master
	Kept          string                // the largest removed volume that this server keeps; "": none
	Hangs         time.Duration         // for how long the image has not answered; 0: it does
	Unreadable    Unreadable            // what could not be read of the image
	Verify        *client.VerifyFinding // what verify found in the image; nil: nothing

	Counters map[string]uint64 // beside those of the View
}

// Unreadable is what could not be read of an image on which the volume depends.
type Unreadable struct {
	Reads uint64 // of clients that failed, since nobody else could answer
	Last  string // the newest of them
	// A resync that cannot pass: whose, and why. Stuck is zero while all can.
	Stuck record.ServerID
	Why   string
}

func (v *Volume) unreadable() Unreadable {
	u := &v.blind
	u.mu.Lock()
	defer u.mu.Unlock()
	stuck, why := v.answer.Stuck()
	return Unreadable{u.n, u.last, stuck, why}
}

// Local gives what this server knows by itself. It waits for nothing.
func (v *Volume) Local() Local {
	l := Local{
		Image: v.opt.Image, DataDir: v.s.opt.DataDir, SizeBytes: v.size.Load(), Clients: v.clients.status(), Work: v.working(),
		JournalFull: v.room.Full(space.InJournal), ImageFull: v.room.Full(space.InImage), Hangs: v.imageHangs(), Unreadable: v.unreadable(), Verify: v.finding.Now(),
		Retry: lateMax, Counters: map[string]uint64{"resync_bytes": v.answer.Sent(), "records_mended": v.mender.Count(),
			"resync_queries_dropped": v.answer.Dropped()},
	}
	l.Counters["image_reads_failed"] = l.Unreadable.Reads
	if why := v.late.Load(); why != nil {
		l.Late = *why
	}
	if v.looking.Load() {
		l.Unseen = unseen(v.opt.Image)
	}
	l.GoesBack, l.RollbackStall = v.PendingRollback() != nil, v.rollbackStall.Load()
	var size int64
	for _, e := range v.s.lives.Removed() {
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

// Resyncing says how far the resync of this server's image is. It is for a View that has one.
func (v *Volume) Resyncing() *client.ResyncStatus { return v.resyncStatus() }

// Lag is how old the oldest record is that another server lacks, as far as View's p tells.
func (v *Volume) Lag(p *replica.PeerView, view *replica.View) time.Duration {
	return v.lag(p, view.Hangs)
}

// Journal is the volume's journal, nil until the volume has one.
func (v *Volume) Journal() *journal.Log { return v.log.Load() }

// Others are the ids of the other servers of the cluster, in no order.
func (s *Server) Others() []record.ServerID { return s.links.Others() }

// Links says of each other server whether there is a link to it, by id.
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

// Link says why there is no link to another server, "" when there is one, and how many have
// broken soon after they were up.
func (s *Server) Link(id record.ServerID) (trouble string, flaps uint64) { return s.links.Status(id) }
