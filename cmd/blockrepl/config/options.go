package config

import (
	"crypto/tls"
	"log/slog"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// ServerOptions converts a validated configuration for package server. The caller sets Version and
// Archive.
func (c *Config) ServerOptions(peers *tls.Config, log *slog.Logger) server.Options {
	o := server.Options{
		Cluster:     c.Cluster,
		ID:          record.MustServerID(c.ID),
		DataDir:     c.Data,
		JournalDir:  c.Journal,
		WriteTwice:  !c.WriteOnce,
		Pool:        c.pool(),
		Disks:       c.DiskConfigs(),
		Peers:       string(c.Peers),
		PeerTimeout: time.Duration(c.PeerTimeout),
		IOTimeout:   time.Duration(c.IOTimeout),
		CopyRate:    int64(c.CopyRate),
		TLS:         peers,
		Door:        c.Door,
		Insecure:    c.Insecure,
		Logger:      log,
		Fleet:       c.Fleet(),
	}
	if !c.FixedTimeout && c.PeerTimeout == Default().PeerTimeout {
		o.Silence = server.DefaultSilence
	}
	o.Servers = ServerAddrs(c.Servers)
	for _, s := range c.Servers {
		if s.Door {
			o.Doors = append(o.Doors, record.MustServerID(s.ID))
		}
	}
	own := c.LocalVolumes()
	for _, v := range c.Volumes {
		vo := volume.Options{Name: v.Name, Size: int64(v.Size)}
		if v.heals {
			vo.Placement.HealAfter = heal.DefaultAfter
		}
		_ = vo.Use(v.Values()) // Config.Check reports an unknown server, and nothing else can be wrong
		o.Untabled = append(o.Untabled, idsOf(slices.DeleteFunc(v.all(), func(id string) bool { return c.Server(id) != nil }))...)
		if slices.ContainsFunc(own, func(o Volume) bool { return o.Name == v.Name }) {
			o.Volumes = append(o.Volumes, vo)
		} else {
			o.Unlisted = append(o.Unlisted, vo)
		}
	}
	return o
}

// Fleet returns the settings for placement and healing.
func (c *Config) Fleet() heal.Settings {
	return heal.Settings{Place: c.Place, Tags: c.Tags, MovesPerServer: c.MovesPerServer, MovesPerCluster: c.MovesPerCluster, Overcommit: c.Overcommit}
}

// ServerAddrs converts validated servers for package server.
func ServerAddrs(list []Server) (addrs []server.ServerAddr) {
	for _, s := range list {
		addrs = append(addrs, server.ServerAddr{ID: record.MustServerID(s.ID), Addr: string(s.Addr)})
	}
	return addrs
}

func idsOf(list []string) (ids []record.ServerID) {
	for _, id := range list {
		ids = append(ids, record.MustServerID(id))
	}
	return ids
}
