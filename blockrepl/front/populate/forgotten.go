package populate

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the plan of a restore. Does: finds out whether the living volume lacks the state that the archive gives
// (rule E2). Goes to: the restore's remarks.

// forgottenRoute asks whether the receiver is the master of a volume, and lacks an archived record.
var forgottenRoute = relay.Route[archivedRecord, bool]{Path: "/peer/archive/forgotten"}

type archivedRecord struct {
	Volume record.VolumeID `json:"volume"`
	Number record.Seq      `json:"number"`
	Sum    uint64          `json:"sum,string"`
}

// forgottenWait bounds that question, because a restore must work while the volume's servers hang.
const forgottenWait = 2 * time.Second

func (s *Service) serveForgotten(_ context.Context, q archivedRecord) (bool, error) {
	v := s.server.VolumeByID(q.Volume)
	return v != nil && v.State().Leads && v.HasForgotten(record.Pos{Seq: q.Number, Sum: q.Sum}), nil
}

// forgottenByMaster returns a remark if another server is the master of the plan's volume, and lacks the planned state.
func (s *Service) forgottenByMaster(ctx context.Context, plan *planned) []string {
	id := plan.from.Volume
	entry, listed := s.server.Directory().Metadata().Volume(id)
	if !listed || plan.ofClone != nil || plan.snapshot != "" {
		return nil
	}
	if v := s.server.VolumeByID(id); v != nil && (v.State().Leads || v.HasForgotten(plan.End.Pos)) { // planRequest has judged
		return nil
	}
	servers := s.server.Directory().View().Where(directory.Seen.Works)
	for master, forgotten := range forgottenRoute.Within(forgottenWait).Each(ctx, s.server.Relay, servers, archivedRecord{id, plan.End.Seq, plan.End.Sum}) {
		if forgotten {
			return []string{forgottenRemark(entry.Name, master)}
		}
	}
	return nil
}

func forgottenRemark(volume string, server record.ServerID) string {
	return fmt.Sprintf("this state has writes that volume %s does not have on server %s; they may be the other side's writes of a split brain, or the forgotten writes of servers that were put back in time; see docs/damage.md", volume, server)
}
