package nfs

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/uplink"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file checks that a share can get an uplink, and keeps that uplink working while the host's network changes.

const (
	// reviewInterval is how often an uplink is reviewed, and also how old the list of the host's ipvlans and macvlans may be.
	reviewInterval = 5 * time.Second
	// A trial makes interfaces on the host, so its result is kept.
	passedTrialKept = 10 * time.Minute
	failedTrialKept = time.Minute
)

var (
	_ export.LinkChecker = (*kind)(nil)
	_ export.Relinker    = (*server)(nil)
)

// trial is the result of tryUplink.
type trial struct {
	err   error
	until time.Time
}

// CheckLink implements export.LinkChecker.
func (k *kind) CheckLink(name string) error {
	parent, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("find the interface %q: %w", name, err)
	}
	if certain := uplink.Prepare(parent, time.Now().Add(-reviewInterval)); certain {
		return nil
	}
	k.trialsMu.Lock()
	defer k.trialsMu.Unlock()
	last := k.trials[name]
	if time.Now().After(last.until) {
		last = trial{until: time.Now().Add(passedTrialKept)}
		if err := tryUplink(parent); err != nil {
			last = trial{err: fmt.Errorf("connect an NFS share to %s: %w", name, err), until: time.Now().Add(failedTrialKept)}
		}
		k.trials[name] = last
	}
	return last.err
}

// tryUplink connects an empty namespace for a moment. The address is one that no host has, because this host may be
// serving the share.
func tryUplink(parent netlink.Link) error {
	var n network
	defer n.close()
	err := onOwnThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("make a network namespace: %w", err)
		}
		if n.namespace, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		n.inside, err = netlink.NewHandle(unix.NETLINK_ROUTE)
		return err
	})
	if err != nil {
		return err
	}
	dummy := netip.MustParseAddr("192.0.0.8") // RFC 7600
	u, err := uplink.Connect(uplink.Options{Parent: parent, Address: dummy, Name: shareLink, Namespace: n.namespace, Inside: n.inside})
	if err != nil {
		return err
	}
	return u.Remove()
}

// connect gives the namespace a new uplink, and the route to the share's network. Once the export runs, it needs uplinkMu.
func (n *network) connect(parent netlink.Link) error {
	u, err := uplink.Connect(uplink.Options{Parent: parent, Address: n.address.Addr(), Name: shareLink, Namespace: n.namespace, Inside: n.inside})
	if err != nil {
		return fmt.Errorf("connect the share to %s: %w", parent.Attrs().Name, err)
	}
	n.uplink = u
	n.share = u.Index()
	return n.inside.RouteAdd(&netlink.Route{LinkIndex: n.share, Dst: ipNetOf(n.address.Masked()), Scope: netlink.SCOPE_LINK})
}

// runUplink is apart from runHealth, because that may wait for the device.
func (s *server) runUplink() {
	for s.network.address.IsValid() && pause(s.ctx, healthInterval) {
		s.fail(s.network.maintainUplink())
	}
}

func (n *network) maintainUplink() error {
	n.uplinkMu.Lock()
	defer n.uplinkMu.Unlock()
	if n.outdated.Load() {
		return nil
	}
	if err := n.uplink.Maintain(); err != nil {
		return err
	}
	if time.Since(n.reviewed) >= reviewInterval {
		n.reviewed = time.Now()
		n.outdated.Store(n.uplink.IsOutdated(n.reviewed.Add(-reviewInterval)))
	}
	return nil
}

// Relink implements export.Relinker.
func (s *server) Relink() error {
	if !s.network.outdated.Load() {
		return nil
	}
	s.log.Info("connecting the share anew, because the containers or filters on its interface have changed", "interface", s.request.Link)
	if err := s.network.reconnect(); err != nil {
		return err
	}
	s.copyRoutes()
	return nil
}

func (n *network) reconnect() error {
	n.uplinkMu.Lock()
	defer n.uplinkMu.Unlock()
	parent, err := netlink.LinkByIndex(n.parent)
	if err := errors.Join(err, n.uplink.Remove()); err != nil {
		return fmt.Errorf("replace the share's interface: %w", err)
	}
	n.mu.Lock()
	maps.DeleteFunc(n.routes, func(_ string, route netlink.Route) bool { return route.LinkIndex == n.share })
	n.mu.Unlock()
	err = n.connect(parent)
	n.outdated.Store(err != nil)
	return err
}
