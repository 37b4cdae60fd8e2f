package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the plan of a restore, or of a backup that is opened. Does: checks that the state lies on the branch that
// has the volume's name (rules F3 and F4). Goes to: a refusal that lists the candidates (promise 15), or a remark if the
// request can mean only the archived state.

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
	Forked   bool            `json:"forked,omitempty"` // the state needs a master that vouches for it
	// Until asks for an objection if the volume has a write after Number, up to this time in ns since 1970.
	Until int64 `json:"until,omitempty,string"`
}

// objection says that a server lacks an archived record, has a write that the archive lacks, or has another snapshot under
// an archived snapshot's name.
type objection struct {
	Server  string `json:"server,omitempty"`  // "" if there is no objection
	Leased  bool   `json:"leased,omitempty"`  // the server is a master with a lease, so clients see its state
	Vouches bool   `json:"vouches,omitempty"` // such a master has the record, or judges the snapshot's name
	Time    int64  `json:"time,string"`       // of the server's own snapshot, in ns since 1970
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
	if o.Server != "" || q.Forked || q.Until != 0 {
		ctx, cancel := context.WithTimeout(ctx, forgottenWait/2)
		defer cancel()
		v.RenewLease(ctx)
		o.Leased = v.State().Leased
	}
	if log := v.Journal(); o.Leased && log != nil {
		own, err := log.Position(q.Number)
		o.Vouches = q.Snapshot != "" || err == nil && own.Sum == q.Sum
	}
	return o
}

func objectionOf(self record.ServerID, v *volume.Volume, q archivedState) (o objection) {
	if q.Until != 0 {
		if mayHaveWritten(v, q) {
			o.Server = self.String()
		}
		return o
	}
	if q.Snapshot == "" && uploader.HasForgotten(v, record.Pos{Seq: q.Number, Sum: q.Sum}, q.Epochs) {
		return objection{Server: self.String()}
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

// checkBranch refuses a plan that lies beyond a fork, unless the request has chosen the branch or the volume's master
// vouches for it. It returns remarks that name the other branches. source and fixed are as for judge.
func (w *wanted) checkBranch(ctx context.Context, s *server.Server, plan *planned, source string, fixed bool) (remarks []string, err error) {
	end := plan.moment(plan.End)
	if w.sum != 0 || plan.snapshot == "" && end.Sum == 0 { // a person has chosen, or there is no record to compare
		return nil, nil
	}
	q := archivedState{Volume: plan.from.Volume, Snapshot: plan.snapshot, Number: end.Seq, Sum: end.Sum, Time: end.Time}
	var fork *archive.Fork
	var others []archive.TimedPos
	switch {
	case plan.ofClone != nil: // a clone's plan has the origin's manifest
	case plan.snapshot != "": // both branches may have a snapshot of that name
		if fork, err = plan.Archive.FindFork(ctx); archive.IsUnreadable(err) { // a snapshot's own base needs no manifest
			err = nil
		}
		q.Forked = fork != nil && end.Seq > fork.Shared.Seq
	default:
		fork, err = plan.Fork(ctx)
		q.Epochs = plan.Manifest.Epochs
		q.Forked = fork != nil && !w.isUpTo(fork.Shared)
		if q.Forked { // the plan may end at a record that all branches have
			q.Number, q.Sum = fork.Ends[0].Seq, fork.Ends[0].Sum
		}
		for _, p := range plan.Abandoned() {
			others = append(others, archive.TimedPos{Pos: p.To, Time: p.Time})
		}
	}
	if err != nil {
		return nil, fmt.Errorf("search the archive for another branch of volume %s: %w", plan.from.Name, err)
	}
	o := findObjection(ctx, s, q)
	if q.Forked && !o.Vouches {
		if err := refuseBeyond(fork, plan, source); err != nil {
			return nil, fault.Because(client.CauseAmbiguous, err)
		}
	}
	if q.Forked {
		others = append(others, fork.Ends[1:]...)
	}
	for _, other := range others {
		remarks = append(remarks, fmt.Sprintf("the archive has another branch of the volume, which ends at %s; to get its writes: %s",
			archive.FormatMoment(other.Time), archive.RestoreBranch(q.Volume, other.Pos)))
	}
	if o.Server == "" {
		return remarks, nil
	}
	remark, err := w.judge(o, plan, source, fixed)
	return append(remarks, remark), err
}

// refuseBeyond refuses a plan beyond a fork, unless it is for a snapshot and source is the volume's id.
func refuseBeyond(fork *archive.Fork, plan *planned, source string) error {
	err := fmt.Errorf("%w: volume %s: %s", replica.ErrRefused, plan.from.Name, fork.Error())
	switch {
	case plan.snapshot == "":
		return err
	case isID(source, plan.from.Volume):
		return nil
	}
	taken := client.FormatTime(time.Unix(0, plan.moment(plan.End).Time))
	return fmt.Errorf("%w; for the archived snapshot of %s, restore with --source %s --at %s", err, taken, plan.from.Volume, plan.snapshot)
}

// isID reports whether source names a volume by its id.
func isID(source string, id record.VolumeID) bool {
	return len(source) >= shortIDDigits && strings.HasPrefix(id.String(), source)
}

// isUpTo reports whether the wanted moment is a number or a time no later than a record.
func (w *wanted) isUpTo(last archive.TimedPos) bool {
	if w.Seq != 0 {
		return record.Seq(w.Seq) <= last.Seq
	}
	return !w.Time.IsZero() && w.Time.UnixNano() <= last.Time
}

// judge refuses a plan to which the volume's master objects, unless the request can mean only the archived state. It then
// returns a remark. source is the requested name or id. fixed is set if something other than w has chosen a past state.
func (w *wanted) judge(o objection, plan *planned, source string, fixed bool) (string, error) {
	id, name, end := plan.from.Volume, plan.from.Name, plan.moment(plan.End)
	archived := client.FormatTime(time.Unix(0, end.Time))
	var remark, flags string
	if plan.snapshot != "" {
		remark = fmt.Sprintf("the archive's snapshot %s is not the one that volume %s has under that name on server %s, which was taken at %s",
			plan.snapshot, name, o.Server, client.FormatTime(time.Unix(0, o.Time)))
		flags = fmt.Sprintf("--source %s --at %s", id, plan.snapshot)
		fixed = fixed || isID(source, id)
	} else {
		remark = fmt.Sprintf("this state has writes that volume %s does not have on server %s; they may be writes that a promotion gave up, the other side's writes of a split brain, or the forgotten writes of servers that were put back in time; see docs/servers/damage.md", name, o.Server)
		// An id does not choose here, because both branches have the same id, and jobs ask by id for what a user has named.
		flags = fmt.Sprintf("--source %s --at %d", id, end.Seq)
		fixed = fixed || w.Seq != 0
	}
	if fixed || !o.Leased {
		return remark, nil
	}
	return "", fault.Because(client.CauseAmbiguous, finding.Errorf("%w: %s; for the volume's own state, try again when its backup has caught up, which `%v` shows; for the archived state of %s, restore with %s",
		replica.ErrRefused, remark, finding.Run("status", name), archived, flags))
}

// CheckSnapshotName refuses q if it names a snapshot of the archived volume id, and that snapshot lies beyond a fork
// or the living volume has reused its name. Whoever looks up an id for a user calls it, because the restore that follows
// gets the id and not what the user has typed, and so cannot refuse.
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
		_, err = w.checkBranch(ctx, s, plan, q.Name, !q.AsOf.IsZero())
	}
	return err
}
