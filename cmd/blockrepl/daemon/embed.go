package daemon

import (
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

// Embedded holds the daemon's NBD exports and HTTP handlers for a server that runs without Run, as in the simulator. It
// neither listens nor dials, and keeps its invitations in memory.
type Embedded struct {
	Exports nbd.Exports
	Door    *door.Door // the caller must pass the server's incoming tunnels to this door (proxy)
	API     *admin.API // also serves the daemon's own routes
}

// Embed returns the daemon for a server that has started.
func Embed(server *server.Server, cfg *config.Config, log *slog.Logger) (*Embedded, error) {
	r, err := newReloader(cfg, log, nil, nil, nil)
	if err != nil {
		return nil, err
	}
	r.api = admin.New(server, admin.Options{Certificates: r.keys.certificates, Reconnect: r.admission.reconnect}, plugs.All()...)
	r.server = server
	r.invited.log = log
	r.keys.attach(nil, server.Trust())
	(&renewals{keys: r.keys, server: server, offline: true}).register(r.api)
	e := newExports(server, r.admission, r.cfg.Load, log)
	r.admission.followProjects(server, log)
	e.registerImport(r.api)
	e.registerExpect(r.api)
	r.register(r.api)
	return &Embedded{Exports: e, Door: e.door, API: r.api}, nil
}
