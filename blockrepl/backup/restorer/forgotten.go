package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the plan of a restore, or of a backup that is opened. Does: finds out whether the living volume
// contradicts the state that the archive gives (rule E2). Goes to: a refusal that lists both candidates (promise 15), or
// a remark if the request can mean only the archived state.

// forgottenRoute asks a volume's master for its objection to an archived state. Other servers answer with none.
var forgottenRoute = relay.Route[archivedState, objection]{Path: "/peer/archive/forgotten"}

// forgottenWait bounds that question, because a restore must work while the volume's servers hang.
const forgottenWait = 2 * time.Second

// shortIDDigits is the length from which the beginning of an id names a volume.
const shortIDDigits = 8

// archivedState is a snapshot, or else the last record of a plan.
type archivedState struct {
	Volume   record.VolumeID `json:"volume"`
	Snapshot string          `json:"snapshot,omitempty"`
	Number   record.Seq      `json:"number"`
	Sum      uint64          `json:"sum,string"`
	Time     int64           `json:"time,string"` // in ns since 1970
	Epochs   []archive.Epoch `json:"epochs,omitempty"`
}

// objection says that a server lacks an archived record, or has another snapshot under an archived snapshot's name.
type objection struct {
	Server string `json:"server,omitempty"` // "" if there is no objection
	Leased bool   `json:"leased,omitempty"` // the server is a master with a lease, so clients see its state
	// Time is that of the server's own snapshot, or of its first record that is younger than the archived one. It is in
	// ns since 1970, and 0 if unknown.
	Time int64 `json:"time,string"`
}

func (s *Service) serveForgotten(ctx context.Context, q archivedState) (objection, error) {
	if v := s.server.VolumeByID(q.Volume); v != nil && v.State().Leads {
		return confirmedObjection(ctx, s.server.ID(), v, q), nil
	}
	return objection{}, nil
}

// confirmedObjection is objectionOf with Leased. Only a master with a lease may cause a refusal, because a master that
// was cut off and replaced also lacks archived records: those of its successor.
func confirmedObjection(ctx context.Context, self record.ServerID, v *volume.Volume, q archivedState) objection {
	o := objectionOf(self, v, q)
	if o.Server != "" {
		ctx, cancel := context.WithTimeout(ctx, forgottenWait/2)
		defer cancel()
		v.RenewLease(ctx)
		o.Leased = v.State().Leased
	}
	return o
}

func objectionOf(self record.ServerID, v *volume.Volume, q archivedState) (o objection) {
	if q.Snapshot == "" && uploader.HasForgotten(v, record.Pos{Seq: q.Number, Sum: q.Sum}, q.Epochs) {
		return objection{Server: self.String(), Time: firstTimeAfter(v, q.Time)}
	}
	if q.Snapshot == "" || !v.State().Serving || v.SnapshotStore == nil {
		return o
	}
	own := v.SnapshotStore.Inventory()
	for _, b := range slices.Concat(own.Have, own.Missing) {
		if b.Name != q.Snapshot {
			continue
		}
		if b.Seq == q.Number && b.Time == q.Time {
			return objection{}
		}
		o = objection{Server: self.String(), Time: b.Time}
	}
	return o
}

// firstTimeAfter returns the time of v's first record after the time ns. It returns 0 if there is no such record, or if
// that record may have been trimmed.
func firstTimeAfter(v *volume.Volume, ns int64) int64 {
	timeOf := func(seq int) int64 {
		recs, err := v.Records(record.Seq(seq), record.Seq(seq), 1, 0)
		if err != nil || len(recs) == 0 {
			return 0
		}
		return recs[0].Time
	}
	last := int(v.State().Committed)
	before := sort.Search(last, func(i int) bool { return timeOf(i+1) > ns })
	if before == 0 || before == last || timeOf(before) == 0 {
		return 0
	}
	return timeOf(before + 1)
}

// findObjection returns the objection of the volume's master, or else that of this server's copy.
func findObjection(ctx context.Context, s *server.Server, q archivedState) (o objection) {
	if v := s.VolumeByID(q.Volume); v != nil {
		o = confirmedObjection(ctx, s.ID(), v, q)
		if v.State().Leased {
			return o
		}
	}
	if _, listed := s.Directory().Metadata().Volume(q.Volume); !listed {
		return o
	}
	servers := s.Directory().View().Where(directory.Seen.Works)
	for _, theirs := range forgottenRoute.Within(forgottenWait).Each(ctx, s.Relay, servers, q) {
		if theirs.Leased {
			return theirs
		}
		if theirs.Server != "" {
			o = theirs
		}
	}
	return o
}

// checkForgotten refuses a plan that the volume's master contradicts, unless the request can mean only the archived
// state. It then returns a remark. source is the requested name or id. fixed is set if something other than w has chosen
// a past state.
func (w *wanted) checkForgotten(ctx context.Context, s *server.Server, plan *planned, source string, fixed bool) (remarks []string, _ error) {
	end := plan.moment(plan.End)
	if plan.snapshot == "" && end.Sum == 0 { // no record to compare
		return nil, nil
	}
	id, name := plan.from.Volume, plan.from.Name
	q := archivedState{Volume: id, Snapshot: plan.snapshot, Number: end.Seq, Sum: end.Sum, Time: end.Time}
	if plan.snapshot == "" && plan.ofClone == nil { // a clone's plan has the origin's manifest
		q.Epochs = plan.Manifest.Epochs
	}
	o := findObjection(ctx, s, q)
	if o.Server == "" {
		return nil, nil
	}
	archived := client.FormatTime(time.Unix(0, end.Time))
	var remark, flags string
	if plan.snapshot != "" {
		remark = fmt.Sprintf("the archive's snapshot %s is not the one that volume %s has under that name on server %s, which was taken at %s",
			plan.snapshot, name, o.Server, client.FormatTime(time.Unix(0, o.Time)))
		flags = fmt.Sprintf("--source %s --at %s", id, plan.snapshot)
		fixed = fixed || len(source) >= shortIDDigits && strings.HasPrefix(id.String(), source)
	} else {
		remark = fmt.Sprintf("this state has writes that volume %s does not have on server %s; they may be writes that a promotion gave up, the other side's writes of a split brain, or the forgotten writes of servers that were put back in time; see docs/servers/damage.md", name, o.Server)
		// An id does not choose here, because both histories have the same id, and jobs ask by id for what a user has named.
		flags = fmt.Sprintf("--source %s --at %d", id, end.Seq)
		fixed = fixed || w.Seq != 0 || w.precedesReturn(plan, o)
	}
	if fixed || !o.Leased {
		return []string{remark}, nil
	}
	return nil, fault.Because(client.CauseAmbiguous, fmt.Errorf("%w: %s; for the volume's own state, try again when its backup has caught up, which `blockrepl status %s` shows; for the archived state of %s, restore with %s",
		replica.ErrRefused, remark, name, archived, flags))
}

// CheckSnapshotName refuses q if it names a snapshot of the archived volume id, and the living volume has reused that
// name. The restore that follows q cannot refuse, because it gets the id and not what the user has typed.
func CheckSnapshotName(ctx context.Context, s *server.Server, q *client.ResolveBackupRequest, id record.VolumeID) error {
	w, _ := parseWanted(q.At, s.Wall().Local()) // the restore reports an invalid moment
	if w.snapshot == "" {
		return nil
	}
	byID := client.FromArchiveRequest{ArchivePlace: q.ArchivePlace, Volume: id.String(), To: q.At, AcceptLoss: true}
	plan, _, err := planRequest(ctx, s, "", record.VolumeID{}, &byID, false)
	if errors.Is(err, server.ErrNotFound) { // the restore reports a missing snapshot
		return nil
	}
	if err == nil {
		_, err = w.checkForgotten(ctx, s, plan, q.Name, !q.AsOf.IsZero())
	}
	return err
}

// precedesReturn reports whether the wanted time lies before the volume went back, as far as records show: either the
// archived history reaches that time, or the master's own history begins later.
func (w *wanted) precedesReturn(plan *planned, o objection) bool {
	if w.Time.IsZero() {
		return false
	}
	at := w.Time.UnixNano()
	return at < o.Time || len(plan.Manifest.Timelines) > 0 && at <= plan.Manifest.End().Time
}
