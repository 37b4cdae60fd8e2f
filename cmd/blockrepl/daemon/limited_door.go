package daemon

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server certificate that is limited to some volumes. Does: runs this server as a limited door (proxy)
// without peers, and sends its clients through package limited. Nothing here protects the cluster; the other servers do
// that. Goes to: the exports, and the admin address.

// limit returns the volumes to which this server's certificate limits it.
func (d *process) limit() cert.Limit {
	l, _ := d.reloads.keys.now().peers.Limit()
	return l
}

// becomeLimited removes the other servers and the archive from o, so that this server starts as a door without links.
// It returns the limited.Cluster through which the door reaches the servers instead.
func (d *process) becomeLimited(o *server.Options) *limited.Cluster {
	o.Door = true
	o.Doors = nil
	o.Archive = nil
	o.Servers = slices.DeleteFunc(o.Servers, func(s server.ServerAddr) bool { return s.ID != o.ID })
	return limited.NewCluster(limited.Options{Self: o.ID, Limit: d.limit, TLS: d.reloads.keys.links.DoorTLS,
		Data: d.cfg.Data, Version: d.version,
		Addr:   func() client.Addr { return ownAddr(d.reloads.cfg.Load()) },
		Check:  func(c *x509.Certificate) error { return d.server.Trust().Check(c) },
		Revoke: func(r directory.Revocation) { _ = d.server.Directory().Put(r.Entry()) }, // Put ignores an invalid revocation
		Seeds: func() limited.Addresses {
			all := limited.Addresses{}
			for _, s := range d.reloads.cfg.Load().Servers {
				all[record.MustServerID(s.ID)] = []string{string(s.Addr)}
			}
			return all
		}})
}

// answerAsLimitedDoor implements admin.Options.Intercept for a limited door (proxy). If the door has an operator's
// rights, it passes its own host's requests about the cluster on to the servers. Otherwise it answers a request for the
// cluster's status with the status of the door's volumes, leaves the routes that concern only the door to their
// handlers, and refuses all other requests with an explanation.
func (d *process) answerAsLimitedDoor(w http.ResponseWriter, r *http.Request, request *admin.Request) (answered bool) {
	switch q := r.URL.Query(); {
	case request.Identity.Kind == access.Anonymous && request.Identity.Role == access.Viewer:
		return false // the metrics address and its page show only what the door itself knows
	case request.Identity.Limited(): // the door has no directory, so it cannot tell which of its volumes the sender may see
		admin.Refuse(w, fmt.Sprintf("%s is a limited door (proxy), which does not know the projects", d.cfg.ID), "name a server with --host")
	case d.passOn(w, r, request):
	case r.URL.Path == "/v1/status" && q.Has("cluster"):
		st, err := d.exports.outside.Status(r.Context(), d.api.Status(r.Context()), q.Get("detail"))
		if err != nil {
			operation.AnswerError(w, http.StatusBadGateway, client.CommandError{Text: err.Error(), Next: "ask the administrator of the cluster"})
			return true
		}
		operation.Answer(w, st)
	case request.Route.AtDoor && request.Server == "":
		return false
	default:
		admin.Refuse(w, fmt.Sprintf("door %s opens %s, and gives no commands to the cluster, because a limited door (proxy) may not administer it", d.cfg.ID, d.limit()),
			"`blockrepl status` shows these volumes; type other commands on a server. To let this host manage a project's volumes, "+operatorAdvice)
	}
	return true
}
