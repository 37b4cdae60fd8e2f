package daemon

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: a reload. Does: opens this server's new addresses and adopts those of its peers. Goes to: the
// listeners, which briefly serve both old and new addresses, and package server, which informs the peers.

// fixedAddresses returns the address keys whose change needs a restart.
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

// fixedPeers reports whether peer addresses must stay unchanged. That is so if next turns TLS on or off,
// since an address meant for TLS must not open without it.
func fixedPeers(running, next *config.Config) bool {
	return (running.PeerTLS.Cert == "") != (next.PeerTLS.Cert == "")
}

func sameServers(a, b *config.Config) bool {
	return len(a.Servers) == len(b.Servers) && len(newServers(a, b)) == 0
}

// newServers returns the servers that next adds or moves.
func newServers(running, next *config.Config) []config.Server {
	return slices.DeleteFunc(slices.Clone(next.Servers), func(s config.Server) bool { return slices.Contains(running.Servers, s) })
}

// move activates the addresses of next, records them in now, and returns the changed keys. Established
// connections are unaffected. On error nothing has changed.
func (r *reloader) move(ctx context.Context, now, next *config.Config) (changed []string, err error) {
	changed = []string{} // logged as [] rather than null
	want := *next
	if now.NBDTLS.Mode != next.NBDTLS.Mode { // do not open an address without the TLS that next intends for it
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
	r.open.replace(ctx, &want, more)
	for _, service := range services {
		if !r.open.passed(service) && !slices.Equal(configured(now, service), configured(&want, service)) {
			changed = append(changed, service)
		}
	}
	now.NBD = want.NBD
	now.Admin = want.Admin
	now.Metrics = want.Metrics
	now.Insecure = want.Insecure
	return changed, nil
}

// movePeers is the part of move that handles this server's peer address and the addresses of the other servers.
func (r *reloader) movePeers(ctx context.Context, now, next *config.Config) (changed []string, err error) {
	if next.Peers != now.Peers {
		if err := r.server.Host().Links.Listen(ctx, string(next.Peers)); err != nil {
			return nil, err
		}
		changed = append(changed, "peers")
	}
	if list := newServers(now, next); len(list) > 0 && !r.limited {
		if err := r.server.Membership().AddSections(ctx, config.ServerAddrs(list)); err != nil {
			if next.Peers != now.Peers {
				err = errors.Join(err, r.server.Host().Links.Listen(ctx, string(now.Peers)))
			}
			return nil, err
		}
		changed = append(changed, "server")
	}
	now.Peers = next.Peers
	now.Servers = next.Servers
	return changed, nil
}
