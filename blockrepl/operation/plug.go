package operation

import (
	"context"
	"log/slog"
	"net/http"
	"reflect"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Feature returns a feature's Plug for one server. It must not use the Host yet, because the routes are also listed
// without a server.
type Feature func(*Host) Plug

// Plug is what a feature adds to a server. Only Routes is required.
type Plug struct {
	// Start makes the feature's services, and serves its calls between servers. The server need not be started yet.
	Start func()
	// Ready starts the feature's background work. Only from then on may it Call operations.
	Ready func()
	// Routes returns the feature's declarations. It is called after Start, or without Start to describe the API.
	Routes func() []Route
	// Guards has the feature's objections to the operations of other features, by Route.Name.
	Guards map[string]Guard
	// Audit returns the Recorder of a command or of a forbidden request.
	Audit func(*Attempt) Recorder
	// Cordoned waits until the feature's work has left servers that were just cordoned, and reports what stays.
	Cordoned func(ctx context.Context, r *client.CordonReport, servers []string)
	// Moves adds what the feature still holds on a server to the report for which a drain waits.
	Moves func(ctx context.Context, r *client.MoveReport, server string)

	// Status adds to this server's status, which has no volumes yet.
	Status func(*client.Status)
	// VolumeFacts adds to the status of a local volume before the volume is asked, so also if it hangs.
	VolumeFacts func(*volume.Volume, *client.VolumeStatus)
	// VolumeStatus adds to the status of a local volume that answers. The findings that it returns must read alike on
	// every server.
	VolumeStatus func(*volume.Volume, *client.VolumeStatus) []client.Finding
	// Report adds to this server's answer to a poll.
	Report func(*overview.Report)
	// Poll asks other servers about the wanted volumes while a poll runs. It returns what adds the answers to the result.
	Poll func(ctx context.Context, wanted func(name string, id record.VolumeID) bool) func(*client.ClusterStatus)
	// ClusterStatus adds to the result of a poll. whole is set if the poll was about all volumes.
	ClusterStatus func(ctx context.Context, st *client.ClusterStatus, reports []overview.Report, whole bool)
	// Compare adds how the servers differ to the result of a poll, unless the poll is brief.
	Compare func(st *client.ClusterStatus, reports []overview.Report)
	// VisibleJobs returns the ids of the feature's jobs that are about no single volume, and that the sender may see.
	VisibleJobs func(context.Context) []string
	// Line adds to a local volume's line in a list.
	Line func(*volume.Volume, *client.VolumeLine)
	// List adds to a list of volumes. whole is set unless the list is a selection.
	List func(list *client.VolumeList, whole bool)
	// Metrics exports the feature's samples of one scrape.
	Metrics func(Metrics, *client.Status)
}

// Guard may refuse an operation on the server that is about to run it. v is nil if that server lacks the volume.
type Guard func(ctx context.Context, v *volume.Volume, in *Input) error

// Host is the server that features are plugged into.
type Host struct {
	Server *server.Server
	Log    *slog.Logger
	Front
	Plugs []Plug
	// Reconnect does what client.Client.Reconnect asks for. It is nil if the program serves no NBD clients.
	Reconnect func(client.ReconnectRequest) client.ReconnectReport

	shared map[reflect.Type]any
}

// Front is what features need from the API that serves them.
type Front interface {
	// Volume returns the status of a local volume.
	Volume(ctx context.Context, name string) (client.VolumeStatus, bool)
	// PollStatus returns the status of the cluster, with the full status of the volume detail.
	PollStatus(ctx context.Context, detail string) client.ClusterStatus
	// PollReports is like PollStatus, and also returns the servers' reports from which it built the status.
	PollReports(ctx context.Context) (client.ClusterStatus, []overview.Report)
	// Describe returns the status of v, even if v has lost its name meanwhile.
	Describe(ctx context.Context, v *volume.Volume) client.VolumeStatus
	// KeptBy asks a server for the removed volumes whose data it keeps.
	KeptBy(ctx context.Context, id record.ServerID) ([]client.KeptVolume, error)
	// VisibleStatus returns the status of the cluster as the sender may see it. Without q.Volumes it has all volumes.
	VisibleStatus(ctx context.Context, q client.StatusQuery) client.ClusterStatus
	// VisibleVolumes lists the volumes with these names or uuids, as the sender may see them.
	VisibleVolumes(ctx context.Context, keys ...string) client.VolumeList
	// Invoke implements Call. request and report are pointers.
	Invoke(ctx context.Context, op Signature, at At, request, report any) error
	// Serve answers the request of a Raw handler with another handler.
	Serve(w http.ResponseWriter, r *http.Request, h Handler)
}

// Shared returns the server's one service of type T, and builds it on first use. The first use must be in a
// Plug's Start.
func Shared[T any](h *Host, build func(*server.Server) T) T {
	if h.shared == nil {
		h.shared = map[reflect.Type]any{}
	}
	key := reflect.TypeFor[T]()
	if h.shared[key] == nil {
		h.shared[key] = build(h.Server)
	}
	return h.shared[key].(T)
}

// checkGuards returns the first objection of a feature to the operation.
func (h *Host) checkGuards(ctx context.Context, v *volume.Volume, in *Input) error {
	if in.Route.IsAdapter(in.Query) { // its calls are checked in its place
		return nil
	}
	for i := range h.Plugs {
		if guard := h.Plugs[i].Guards[in.Route.Name]; guard != nil {
			if err := guard(ctx, v, in); err != nil {
				return err
			}
		}
	}
	return nil
}
