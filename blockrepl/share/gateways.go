package share

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/arbiter"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
)

// gatewayBodyMax bounds the body of a gateway's request, in bytes. A share's report has about 200 bytes, and 50 more for
// each connection.
const gatewayBodyMax = 8 << 20

// gatewayRoutes returns the routes that the gateways of shares use. Their answers hold the shares' secrets. They are no
// commands, so the audit trail has only their refusals.
func (s *service) gatewayRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "POST " + election.ReportPath, Action: access.ManageShares, Internal: true, Frequent: true, Direct: true,
		Summary: "Take a gateway's report, and answer with the shares and the orders of their masters.",
		Handler: forGateway(s, (*arbiter.Service).Report),
	}, {
		Pattern: "POST " + election.WaitPath, Action: access.ManageShares, Internal: true, Frequent: true, Direct: true,
		Summary: "Wait until a gateway should report at once.",
		Handler: forGateway(s, (*arbiter.Service).Wait),
	}, {
		Pattern: "POST " + election.StatePath, Action: access.ManageShares, Internal: true, Frequent: true, Direct: true,
		Summary: "Load or store what a share's gateway leaves to the next one.",
		Handler: forGateway(s, (*arbiter.Service).State),
	}}
}

// forGateway returns the Handler of a gateway's request. It ignores unknown fields, because a gateway may be upgraded
// before its server.
func forGateway[Body, Answer any](s *service, do func(*arbiter.Service, context.Context, Body) (Answer, error)) operation.Handler {
	return operation.Raw[operation.None, operation.None](func(w http.ResponseWriter, r *http.Request) {
		var q Body
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, gatewayBodyMax)).Decode(&q); err != nil {
			operation.Refuse(w, fmt.Errorf("%w: %w", server.ErrBadRequest, err))
			return
		}
		reply, err := do(s.host.Server.Gateways(), r.Context(), q)
		operation.AnswerOrRefuse(w, reply, err)
	})
}
