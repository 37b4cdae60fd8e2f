package config

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: check with one valid file per server. Does: finds differences that would prevent servers from
// connecting or a volume from being created. Goes to: the operator.

// Compare returns the conflicts between the configurations of one cluster's servers.
func Compare(configs []*Config) []error {
	var p problems
	compareAddresses(&p, configs)
	compareSettings(&p, configs)
	compareVolumes(&p, configs)
	return p
}

// compareAddresses checks that the files agree on each server's address. A server's own file, if given, is
// authoritative.
func compareAddresses(p *problems, configs []*Config) {
	at := map[string]*Config{}
	var ids []string
	for _, c := range configs {
		for _, s := range c.Servers {
			if at[s.ID] == nil {
				ids = append(ids, s.ID)
			}
			if at[s.ID] == nil || c.ID == s.ID && at[s.ID].ID != s.ID {
				at[s.ID] = c
			}
		}
	}
	for _, id := range ids {
		want := at[id].Server(id).Addr
		for _, c := range configs {
			if s := c.Server(id); s != nil && !sameAddr(s.Addr, want) {
				p.addf("%s: server %q: addr %q, but %q in %s", c.Path, id, s.Addr, want, at[id].Path)
			}
		}
	}
	for _, id := range ids {
		for _, c := range configs {
			if c.Server(id) == nil {
				p.addf("%s: server %q of %s is missing", c.Path, id, at[id].Path)
			}
		}
	}
}

// sameAddr compares addresses after normalizing them. It does not resolve names.
func sameAddr(a, b client.Addr) bool {
	plain := func(a client.Addr) string {
		host, port, _ := net.SplitHostPort(string(a))
		if ip, err := netip.ParseAddr(host); err == nil {
			host = ip.Unmap().String()
		}
		return net.JoinHostPort(strings.ToLower(strings.TrimSuffix(host, ".")), strings.TrimLeft(port, "0"))
	}
	return plain(a) == plain(b)
}

func compareSettings(p *problems, configs []*Config) {
	ids := map[string]string{}
	first := configs[0]
	for _, c := range configs {
		if other, ok := ids[c.ID]; ok {
			p.addf("%s and %s have the same id %q", other, c.Path, c.ID)
		}
		ids[c.ID] = c.Path
		if c.Cluster != first.Cluster {
			p.addf("%s: cluster %q, but %s has %q", c.Path, c.Cluster, first.Path, first.Cluster)
		}
		if c.PeerTimeout != first.PeerTimeout {
			p.addf("%s: peer_timeout %s, but %s in %s: it must be the same on all servers", c.Path, c.PeerTimeout, first.PeerTimeout, first.Path)
		}
		if (c.PeerTLS.Cert == "") != (first.PeerTLS.Cert == "") {
			p.addf("%s and %s: only one has peer_tls, so these servers cannot connect", first.Path, c.Path)
		}
	}
}

// compareVolumes compares each volume with the first file that lists it.
func compareVolumes(p *problems, configs []*Config) {
	first := map[string]*Config{}
	for _, c := range configs {
		for _, v := range c.Volumes {
			if first[v.Name] == nil {
				first[v.Name] = c
				continue
			}
			from := first[v.Name]
			o := from.volume(v.Name)
			differ := func(key string, has, want any) {
				p.addf("%s: volume %q: %s %v, but %v in %s", c.Path, v.Name, key, has, want, from.Path)
			}
			if o.Size != v.Size {
				differ("size", v.Size, o.Size)
			}
			has := v.Values()
			want := o.Values()
			for _, opt := range option.All {
				// Compare only the members, shared and on_degraded. The other options may differ between files, because
				// only the first server's values count, and an image's path is local.
				decides := opt.Change == option.ByMember || opt.Name == option.Shared || opt.Name == option.OnDegraded
				if decides && has[opt.Name] != want[opt.Name] {
					differ(opt.Name, cmp.Or(has[opt.Name], opt.Default), cmp.Or(want[opt.Name], opt.Default))
				}
			}
		}
	}
	for _, c := range configs {
		for _, from := range configs {
			for _, v := range from.Volumes {
				if first[v.Name] == from && c.volume(v.Name) == nil && slices.Contains(v.all(), c.ID) {
					p.addf("%s: volume %q is unknown to %s", from.Path, v.Name, c.Path)
				}
			}
		}
	}
}
