package volume

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
)

// Comes from: a server's remote call about one volume. Does: finds the volume. Goes to: the volume's point-in-time
// service, its snapshot transfers, or the handler that another package has registered with Serve.

// StatusRoute returns a server's status of one volume. Package admin serves it.
var StatusRoute = relay.Route[StatusQuery, client.Status]{Path: "GET /v1/status?volume"}

// PromoteRoute has a server take a volume over from its master. Package admin serves it.
var PromoteRoute = relay.Route[client.PromoteRequest, client.PromoteReport]{Path: "/v1/volumes/{name}/promote?" + client.AutomaticParameter}

// StatusQuery asks for the status of the named volume. If Space is set, the answer includes the disk space that the
// volume takes.
type StatusQuery struct {
	Volume string     `json:"volume"`
	Space  relay.Flag `json:"space,omitzero"`
}

// Called returns the volume that the remote call in ctx is about, or relay.ErrNotFound.
func (h *Host) Called(ctx context.Context) (*Volume, error) {
	about := relay.CallOf(ctx).Volume
	if about.ID.IsZero() {
		if v := h.ByName(about.Name); v != nil {
			return v, nil
		}
		return nil, fmt.Errorf("%w: server %s has no volume %q", relay.ErrNotFound, h.ID, about.Name)
	}
	if v := h.ByID(about.ID); v != nil {
		return v, nil
	}
	return nil, fmt.Errorf("%w: server %s no longer has the volume that was called %s (uuid %s)", relay.ErrNotFound, h.ID, about.Name, about.ID)
}

// Serve registers the handler of a route that is about one volume. The handler finds the volume, gets one of its
// components from the function part, and calls f on that component.
func Serve[Part, Request, Answer any](h *Host, rt relay.Route[Request, Answer], part func(*Volume) Part, f func(Part, context.Context, Request) (Answer, error)) {
	rt.Serve(h.Relay, func(ctx context.Context, q Request) (none Answer, err error) {
		v, err := h.Called(ctx)
		if err != nil {
			return none, err
		}
		return f(part(v), ctx, q)
	})
}

func (h *Host) serveRoutes() {
	misplacedImageRoute.Serve(h.Relay, h.serveMisplacedImage)
	allocatedRoute.Serve(h.Relay, h.serveAllocated)
	conditionRoute.Serve(h.Relay, h.serveCondition)
	clockRoute.Serve(h.Relay, h.serveClock)
	scrub.Serve(h.Relay, h.calledScrubber)
	Serve(h, changesRoute, func(v *Volume) *Volume { return v }, (*Volume).serveChanges)
	Serve(h, pointintime.ListRoute, (*Volume).PointInTime, (*pointintime.Service).ServeList)
	Serve(h, pointintime.ReadRoute, (*Volume).PointInTime, (*pointintime.Service).ServeRead)
	Serve(h, pointintime.HashesRoute, (*Volume).PointInTime, (*pointintime.Service).ServeHashes)
	Serve(h, pointintime.ZeroesRoute, (*Volume).PointInTime, (*pointintime.Service).ServeZeroes)
	Serve(h, pointintime.ChangesRoute, (*Volume).PointInTime, (*pointintime.Service).ServeChanges)
	Serve(h, pointintime.RemovedRoute, (*Volume).PointInTime, (*pointintime.Service).ServeRemoved)
	Serve(h, pointintime.FreeRoute, (*Volume).PointInTime, (*pointintime.Service).ServeFree)
	Serve(h, transfer.ReportRoute, (*Volume).SnapshotTransfer, (*transfer.Manager).ServeReport)
	Serve(h, transfer.PageRoute, (*Volume).SnapshotTransfer, (*transfer.Manager).ServePage)
}
