package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup wait. Does: finds out whether any server of a volume knows of a twin, which is a running copy of
// that server that uses the archive. Goes to: current.go.

// twinRoute returns the text of uploader.Service.Twin, or "". It takes no request to the store.
var twinRoute = relay.Route[relay.None, string]{Path: "GET /peer/archive/own-twin"}

// reportedTwinRoute has a server read whether the heartbeat of any server of a volume reports a twin.
var reportedTwinRoute = relay.Route[record.VolumeID, reportedTwin]{Path: "GET /peer/archive/reported-twin", Parameter: "request"}

type reportedTwin struct {
	Twin bool `json:"twin,omitempty"`
	Idle bool `json:"idle,omitempty"` // the server has no archive
}

// twinWait bounds the wait for a server to say whether it has a twin.
const twinWait = 2 * time.Second

// findTwin returns the report of a twin of one of v's servers, or "". It fails while a server is in sync and linked, but
// does not answer. For any other silent server it reads the heartbeats, because backups go on without that server.
func (s *service) findTwin(ctx context.Context, v *volume.Volume) (report string, unknown error) {
	roster := v.State().Roster
	var answered []record.ServerID
	missing := false
	for _, r := range twinRoute.Within(twinWait).All(ctx, s.host.Server.Relay, roster.Copies(), relay.None{}) {
		_, old := errors.AsType[*relay.UnsupportedError](r.Err)
		seen, _ := s.host.Server.Directory().View().Of(r.From)
		switch {
		case r.Answer != "":
			return fmt.Sprintf("server %s: %s", r.From, r.Answer), nil
		case r.Err == nil:
			answered = append(answered, r.From)
		case old: // a server of release 0.5.0 notices no twin
		case seen.Answers() && roster.HasInSync(r.From):
			unknown = fmt.Errorf("%w: server %s has not said whether a running copy of it uses the archive: %s", replica.ErrRefused, r.From, r.Err.Error())
		default:
			missing = true
		}
	}
	if unknown != nil || !missing {
		return "", unknown
	}
	return s.findReportedTwin(ctx, v.UUID(), answered)
}

// findReportedTwin is findTwin by the heartbeats. It asks the readers in turn, because some may not reach the store.
func (s *service) findReportedTwin(ctx context.Context, id record.VolumeID, readers []record.ServerID) (report string, unknown error) {
	for _, reader := range readers {
		found, err := reportedTwinRoute.Within(archiveEndWait).Call(ctx, s.host.Server.Relay, reader, id)
		switch {
		case err != nil:
			unknown = cmp.Or(unknown, fmt.Errorf("%w: server %s cannot read the heartbeats of the servers that do not answer: %s", replica.ErrRefused, reader, err.Error()))
		case found.Twin:
			return "a server of the volume has reported that another running server has its identity and uses the same archive, so a restore may give the wrong state; stop the machine that is the copy", nil
		case !found.Idle:
			return "", nil
		}
	}
	return "", unknown
}

func (s *service) ownTwin(context.Context, relay.None) (string, error) {
	if twin := s.host.Server.Uploader().Twin(); twin != nil {
		return twin.Error(), nil
	}
	return "", nil
}

func (s *service) readReportedTwin(ctx context.Context, id record.VolumeID) (reportedTwin, error) {
	twin, err := s.host.Server.Uploader().IsTwinReported(ctx, id)
	if errors.Is(err, uploader.ErrIdle) {
		return reportedTwin{Idle: true}, nil
	}
	return reportedTwin{Twin: twin}, err
}
