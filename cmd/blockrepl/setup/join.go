package setup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
)

// ForJoin returns the plan of a host that is to join with its files below dir. It checks local preconditions before the
// token is spent.
func ForJoin(dir string) (*Plan, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, term.Usagef("join: --dir: %w", err)
	}
	p := &Plan{Dir: dir, Systemd: UnderSystemd()}
	return p, errors.Join(absent(p.ConfigFile()), absent(filepath.Join(dir, "pki")))
}

// Joined describes a server that has joined.
type Joined struct {
	client.JoinReport
	Settings config.Shared // cluster-wide settings
	Door     bool          // the server is a door (proxy), by request or because it is Limited
	Limited  bool          // the invitation has set Limit
	Limit    cert.Limit
}

// Join spends the token at addr, completes p, and installs the configuration and the keys. A limited invitation implies
// door.
func (p *Plan) Join(ctx context.Context, addr client.Addr, token client.JoinToken, door bool) (*Joined, error) {
	if _, _, err := serverUserIDs(); err != nil {
		return nil, err
	}
	if err := makeReadable(p.Dir); err != nil {
		return nil, fmt.Errorf("join: %w", err)
	}
	r, err := client.Join(ctx, addr, token)
	if err != nil {
		return nil, err
	}
	limit, limited := cert.LimitIn([]byte(r.Keys))
	door = door || limited
	text, shared, err := p.JoinedConfig(&r, door)
	if door {
		p.Disks = nil
	}
	if err == nil {
		text, err = withDisks(text, p.Disks)
	}
	if err == nil {
		err = install(p.Dir, text, []byte(r.Keys), p.Disks)
	}
	if err != nil {
		return nil, fmt.Errorf("join: %w; the token works only once: %s", err, daemon.InviteAgain)
	}
	return &Joined{JoinReport: r, Settings: shared, Door: door, Limited: limited, Limit: limit}, nil
}

// JoinedConfig renders the joining server's configuration, including the cluster-wide settings.
func (p *Plan) JoinedConfig(r *client.JoinReport, door bool) (text string, shared config.Shared, err error) {
	host, _, err := net.SplitHostPort(string(r.Addr))
	if err == nil {
		shared, err = config.ParseShared(r.Shared)
	}
	if err != nil {
		return "", shared, err
	}
	if shared.Mode == "" { // the other servers accept clients without TLS, so this one must too
		shared.Mode = "allow"
		shared.CA = config.SharedCA
	}
	p.Cluster = r.Cluster
	p.OpenNBD = !r.LocalNBD
	p.Hosts = []Host{{r.Server, host, door}}
	s := serverPlan{Plan: p, Self: p.Hosts[0], Shared: shared}
	for _, o := range append(r.Servers, client.ServerAddress{Server: r.Server, Addr: r.Addr}) {
		s.Servers = append(s.Servers, config.Server{ID: o.Server, Addr: o.Addr})
	}
	if t := term.Duration(time.Duration(r.PeerTimeoutMS) * time.Millisecond); t != config.Default().PeerTimeout || r.FixedTimeout {
		s.PeerTimeout = t.String()
	}
	text, err = s.text()
	return text, shared, err
}
