package daemon

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cert"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server certificate that is limited to some volumes. Does: runs this server as a limited door (gateway)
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
		Data: d.cfg.Data, Version: d.version, Logger: d.log,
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

// ownPaths lists the admin routes that a limited door serves, because they concern only the door itself.
var ownPaths = []string{"/v1/status", "/v1/events", "/v1/events/log", "/v1/moves", "/v1/jobs", "/metrics", configPath, restartPath, client.ReconnectPath, requestPath, installPath}

// limitedCommands wraps the admin handler of a limited door. It answers a request for the cluster's status with the
// status of the door's volumes, passes the routes in ownPaths to next, and refuses all other requests with an
// explanation.
func (d *process) limitedCommands(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch q := r.URL.Query(); {
		case r.URL.Path == "/v1/status" && q.Has("cluster"):
			st, err := d.exports.outside.Status(r.Context(), d.api.Status(r.Context()), q.Get("detail"))
			if err != nil {
				w.Header().Set("Content-Type", "application/json")
				w.WriteHeader(http.StatusBadGateway)
				reply(w, client.CommandError{Text: err.Error(), Next: "ask the administrator of the cluster"})
				return
			}
			reply(w, st)
		case slices.Contains(ownPaths, r.URL.Path):
			next.ServeHTTP(w, r)
		default:
			admin.Refuse(w, fmt.Sprintf("door %s opens the volumes %s, and gives no commands to the cluster, because a limited door (gateway) may not administer it", d.cfg.ID, d.limit()),
				"`blockrepl status` shows these volumes; type other commands on a server")
		}
	})
}
