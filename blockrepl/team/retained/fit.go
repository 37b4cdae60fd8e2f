package retained

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume remove, and its dry run. Does: predicts whether shed.go will delete the volume at once. Goes to:
// the command's report.

var tooLargeRoute = relay.Route[record.VolumeID, bool]{Path: "/peer/projects/too-large"}

// IsTooLargeToKeep reports whether a running volume, once removed, would exceed its project's bound on a member that
// answers soon. The project's named snapshots count too, because they do not give way to it.
// doubt is a warning for the operator if a silent member may still delete the volume.
func (k *Keeper) IsTooLargeToKeep(ctx context.Context, id record.VolumeID) (tooLarge bool, doubt string) {
	if _, bound := k.strictBoundOf(id); bound == 0 {
		return false, ""
	}
	t := k.dir.Metadata()
	listed, _ := t.Volume(id)
	var silent []record.ServerID
	for _, a := range tooLargeRoute.Within(k.host.PeerTimeout/2).All(ctx, k.host.Relay, listed.MemberIDs(), id) {
		if a.Answer {
			return true, ""
		}
		_, old := errors.AsType[*relay.UnsupportedError](a.Err) // 0.5.0 enforces no bound
		if server, _ := t.Server(a.From); a.Err != nil && !old && server.State != directory.Retired {
			silent = append(silent, a.From)
		}
	}
	if len(silent) == 0 {
		return false, ""
	}
	return false, fmt.Sprintf("an undelete may fail, because %s did not confirm that the volume fits into its project's --max-retained", roster.Listed(silent))
}

// strictBoundOf returns the id and the bound of a volume's project. The bound is 0 if there is none, or a lenient one.
func (k *Keeper) strictBoundOf(id record.VolumeID) (project string, bytes int64) {
	t := k.dir.Metadata()
	if p, found := t.ProjectOfVolume(id); found {
		if b := t.BoundOf(p.ID).For(p); !b.Lenient {
			return p.ID, b.BoundBytes
		}
	}
	return "", 0
}

func (k *Keeper) serveTooLarge(_ context.Context, id record.VolumeID) (bool, error) {
	project, bound := k.strictBoundOf(id)
	v := k.host.ByID(id)
	k.mu.Lock()
	predict, own := k.predict, k.living[v].Named
	k.mu.Unlock()
	if bound == 0 || v == nil || predict == nil {
		return false, fmt.Errorf("server %s does not run the volume yet, or does not know its bound", k.host.ID)
	}
	others := max(0, k.accountOf(project).SnapshotBytes-own)
	return predict(v)+others > bound, nil
}
