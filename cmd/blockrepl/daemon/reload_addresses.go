package daemon

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: a reload. Does: opens the new addresses of this server, and takes in those of the others. Goes to:
// the doors, which serve both the old and the new ones for a moment, and the replication, which tells the others.

// fixedAddresses names what running keeps of the addresses in next until a restart.
func fixedAddresses(running, next *config.Config) (keys []string) {
	if running.NBDTLS.Mode != next.NBDTLS.Mode && !slices.Equal(running.NBD, next.NBD) {
		keys = append(keys, "nbd")
	}
	if fixedPeers(running, next) {
		if running.Peers != next.Peers {
			keys = append(keys, "peers")
		}
		if !sameServers(running, next) {
			keys = append(keys, "server")
		}
	}
	return keys
}

// fixedPeers reports whether the addresses of servers stay as they are. What next opens to a network that it has
// TLS for must not be open without. And whether anybody needs a server that next lacks is not for a reload to say.
func fixedPeers(running, next *config.Config) bool {
	return (running.PeerTLS.Cert == "") != (next.PeerTLS.Cert == "") ||
		slices.ContainsFunc(running.Servers, func(s config.Server) bool { return next.Server(s.ID) == nil })
}

func sameServers(a, b *config.Config) bool {
	return len(a.Servers) == len(b.Servers) && len(newServers(a, b)) == 0
}

// newServers gives the servers that next has besides those of running, or at another address.
func newServers(running, next *config.Config) (list []config.Server) {
	for _, s := range next.Servers {
		if !slices.Contains(running.Servers, s) {
			list = append(list, s)
		}
	}
	return list
}

// move puts the addresses of next in force, notes them in now, and names what has changed. Connections that stand
// go on. After an error nothing has changed.
func (r *reloader) move(ctx context.Context, now, next *config.Config) (changed []string, err error) {
	changed = []string{} // not null for who reads the JSON
	want := *next
	if now.NBDTLS.Mode != next.NBDTLS.Mode { // else a network could be open without the TLS that next has for it
		want.NBD = now.NBD
	}
	for _, service := range services {
		if r.open.passed(service) && !slices.Equal(configured(now, service), configured(&want, service)) {
			r.log.Warn("systemd opens this address, whatever the configuration says: change its socket unit", "door", service)
		}
	}
	more, err := r.open.open(ctx, &want)
	if err != nil {
		return nil, err
	}
	if !fixedPeers(now, next) {
		moved, err := r.movePeers(ctx, now, next)
		if err != nil {
			closeAll(more)
			return nil, err
		}
		changed = append(changed, moved...)
	}
	for _, ln := range more {
		r.serve(ln)
	}
	r.open.replace(&want, more)
	for _, service := range services {
		if !r.open.passed(service) && !slices.Equal(configured(now, service), configured(&want, service)) {
			changed = append(changed, service)
		}
	}
	now.NBD, now.Admin, now.Metrics, now.Insecure = want.NBD, want.Admin, want.Metrics, want.Insecure
	return changed, nil
}

// movePeers does that for the addresses of servers.
func (r *reloader) movePeers(ctx context.Context, now, next *config.Config) (changed []string, err error) {
	if next.Peers != now.Peers {
		if err := r.server.Listen(ctx, string(next.Peers)); err != nil {
			return nil, err
		}
		changed = append(changed, "peers")
	}
	if list := newServers(now, next); len(list) > 0 {
		if err := r.server.AddServers(ctx, config.ServerAddrs(list)); err != nil {
			if next.Peers != now.Peers {
				err = errors.Join(err, r.server.Listen(ctx, string(now.Peers)))
			}
			return nil, err
		}
		changed = append(changed, "server")
	}
	now.Peers, now.Servers = next.Peers, next.Servers
	return changed, nil
}
