package config

import (
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// EnvPrefix starts the names of the program's environment variables.
const EnvPrefix = "BLOCKREPL_"

// Env returns a flag's EnvVars for a variable name without its prefix.
func Env(name string) []string { return []string{EnvPrefix + name} }

// FileFlag returns the --config flag.
func FileFlag() cli.Flag {
	return &cli.StringFlag{Name: "config", Aliases: []string{"c"}, EnvVars: Env("CONFIG"), Usage: "read `FILE` (TOML)"}
}

// Flags returns --config and the flags that override the file. In environment variables, semicolons separate
// multiple values.
func Flags() []cli.Flag {
	return []cli.Flag{
		FileFlag(),
		&cli.StringFlag{Name: "cluster", EnvVars: Env("CLUSTER"), Usage: "cluster `NAME`, the same on every server"},
		&cli.StringFlag{Name: "id", EnvVars: Env("ID"), Usage: "this server's `ID`, 1 to 8 of a-z 0-9 -"},
		&cli.StringFlag{Name: "data", EnvVars: Env("DATA"), Usage: "`DIR` for journal, images and identity (default: /var/lib/blockrepl)"},
		&cli.StringFlag{Name: "journal", EnvVars: Env("JOURNAL"), Usage: "`DIR` for the journal, on a disk of its own (default: in the data directory)"},
		&cli.StringFlag{Name: "images", EnvVars: Env("IMAGES"), Usage: "put new images in a thin pool, as `lvm:vg0/thin` (default: file:, in the data directory)"},
		&cli.StringSliceFlag{Name: "nbd", EnvVars: Env("NBD"), Usage: "listen for NBD clients at `ADDR` (default: 127.0.0.1:10809; repeat for more)"},
		&cli.StringFlag{Name: "peers", EnvVars: Env("PEERS"), Usage: "listen for other servers at `ADDR` (default: this server's addr)"},
		&cli.StringFlag{Name: "admin", EnvVars: Env("ADMIN"), Usage: "listen for commands at `ADDR` (default: 127.0.0.1:10811)"},
		&cli.StringFlag{Name: "metrics", EnvVars: Env("METRICS"), Usage: "also serve metrics and status, read-only, at `ADDR`"},
		&cli.StringSliceFlag{Name: "metrics-from", EnvVars: Env("METRICS_FROM"), Usage: "admit a host or `NETWORK` to the metrics address (repeat for more)"},
		&cli.StringFlag{Name: "loopback", EnvVars: Env("LOOPBACK"), Usage: "`open` admits every local user to the ports on loopback (default: restricted)"},
		&cli.StringSliceFlag{Name: "server", EnvVars: Env("SERVERS"), Usage: "a server as `ID=HOST:PORT` (repeat; this one too)"},
		&cli.StringSliceFlag{Name: "volume", EnvVars: Env("VOLUMES"), Usage: "a volume as `'NAME size=1GiB servers=a,b,c keep=4GiB'` (repeat)"},
		&cli.StringFlag{Name: "place", EnvVars: Env("PLACE"), Usage: "where this server stands, as `zone=north,rack=r7`; copies are kept apart by it"},
		&cli.StringFlag{Name: "tags", EnvVars: Env("TAGS"), Usage: "`TAGS` that volumes can ask for, as ssd,fast"},
		&cli.StringFlag{Name: "overcommit", EnvVars: Env("OVERCOMMIT"), Usage: "copies on a disk may add up to `N` times its size (default: no limit)"},
		&cli.StringFlag{Name: "log", EnvVars: Env("LOG"), Usage: "log as `text` or json (default: text)"},
		&cli.StringFlag{Name: "log-level", EnvVars: Env("LOG_LEVEL"), Usage: "`debug`, info, warn or error (default: info)"},
		&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "peer-timeout", EnvVars: Env("PEER_TIMEOUT"), Usage: "`TIME` after which a silent server counts as down (default: 2s, and from 0.5s if its whole host is silent)"}},
		&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "io-timeout", EnvVars: Env("IO_TIMEOUT"), Usage: "`TIME` a request waits for a master before its connection is closed (default: 1m)"}},
		&cli.StringFlag{Name: "copy-rate", EnvVars: Env("COPY_RATE"), Usage: "send background copies to other servers at `RATE` at most, as 20MiB/s or 200Mbit (default: off)"},
		&cli.StringFlag{Name: "nbd-tls", EnvVars: Env("NBD_TLS"), Usage: "TLS for NBD clients: `off`, allow or require (default: off)"},
		&cli.StringFlag{Name: "nbd-tls-certificates", EnvVars: Env("NBD_TLS_CERTIFICATES"), Usage: "`DIR` with ca-cert.pem, server-cert.pem, server-key.pem"},
		&cli.StringFlag{Name: "peer-tls-certificates", EnvVars: Env("PEER_TLS_CERTIFICATES"), Usage: "`DIR` with ca-cert.pem, server-cert.pem, server-key.pem, for TLS between servers"},
		&cli.BoolFlag{Name: "insecure", EnvVars: Env("INSECURE"), Usage: "allow peers and commands off loopback without TLS: the network is trusted (default: refused)"},
		&cli.BoolFlag{Name: "door", EnvVars: Env("DOOR"), Usage: "hold no volumes, and only serve those of the other servers (default: off)"},
		&cli.BoolFlag{Name: "write-once", Value: true, EnvVars: Env("WRITE_ONCE"), Usage: "on XFS, clone large writes from the journal into the image (default: on)"},
		&cli.BoolFlag{Name: "pprof", EnvVars: Env("PPROF"), Usage: "serve Go profiles at the admin address (default: off)"},
	}
}

// override applies the flags that are set.
func (c *Config) override(ctx *cli.Context) error {
	for name, field := range map[string]*string{
		"cluster": &c.Cluster, "id": &c.ID, "data": &c.Data, "journal": &c.Journal, "log": &c.Log, "log-level": &c.LogLevel,
		"peers": (*string)(&c.Peers), "admin": (*string)(&c.Admin), "metrics": (*string)(&c.Metrics),
		"nbd-tls": &c.NBDTLS.Mode, "images": &c.Images, "loopback": &c.Loopback,
	} {
		if s := ctx.String(name); s != "" {
			*field = s
		}
	}
	for name, field := range map[string]*term.Duration{"peer-timeout": &c.PeerTimeout, "io-timeout": &c.IOTimeout} {
		if ctx.IsSet(name) {
			*field = term.Duration(ctx.Duration(name))
		}
	}
	c.FixedTimeout = c.FixedTimeout || ctx.IsSet("peer-timeout")
	for name, field := range map[string]*bool{"insecure": &c.Insecure, "door": &c.Door, "pprof": &c.Pprof, "write-once": &c.WriteOnce} {
		if ctx.IsSet(name) {
			*field = ctx.Bool(name)
		}
	}
	if dir := ctx.String("nbd-tls-certificates"); dir != "" {
		c.NBDTLS.Cert, c.NBDTLS.Key, c.NBDTLS.CA = cert.ServerFiles(dir)
	}
	if dir := ctx.String("peer-tls-certificates"); dir != "" {
		c.PeerTLS.Cert, c.PeerTLS.Key, c.PeerTLS.CA = cert.ServerFiles(dir)
	}
	return c.overrideLists(ctx)
}

func (c *Config) overrideLists(ctx *cli.Context) error {
	if text := ctx.String("place"); text != "" {
		place, err := placement.ParsePlace(text)
		if err != nil {
			return term.Usagef("--%w", err)
		}
		c.Place = place
	}
	if text := ctx.String("overcommit"); text != "" {
		limit, err := strconv.ParseFloat(text, 64)
		if err != nil && !parse.MeansNoLimit(text) { // limit is 0 then, which means no limit
			return term.Usagef("--overcommit %q: want a number, such as 1.5", text)
		}
		c.Overcommit = limit
	}
	if text := ctx.String("copy-rate"); text != "" {
		rate, err := ParseRate(text)
		if err != nil {
			return term.Usagef("--copy-rate: %w", err)
		}
		c.CopyRate = rate
	}
	if text := ctx.String("tags"); text != "" {
		c.Tags = parse.List(text)
	}
	if list := values(ctx, "metrics-from"); len(list) > 0 {
		c.MetricsFrom = list
	}
	if list := values(ctx, "nbd"); len(list) > 0 {
		c.NBD = nil
		for _, s := range list {
			c.NBD = append(c.NBD, client.Addr(s))
		}
	}
	if list := values(ctx, "server"); len(list) > 0 {
		c.Servers = nil
		for _, s := range list {
			id, addr, ok := strings.Cut(s, "=")
			if !ok {
				return term.Usagef("--server %q: want ID=HOST:PORT, as a=10.0.0.1:10810", s)
			}
			c.Servers = append(c.Servers, Server{ID: id, Addr: client.Addr(addr)})
		}
	}
	if list := values(ctx, "volume"); len(list) > 0 {
		c.Volumes = nil
		for _, s := range list {
			if err := c.readVolumeFlag(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// values returns a flag's non-empty values, so that an empty environment variable counts as unset.
func values(ctx *cli.Context, name string) []string {
	var list []string
	for _, s := range ctx.StringSlice(name) {
		s = strings.TrimSpace(s)
		if s != "" {
			list = append(list, s)
		}
	}
	return list
}

// Bounds of the timeouts. Below the minimum, heartbeats (four per timeout) drown in scheduling noise. Above
// the maximum, a dead server goes unnoticed for longer than an operator would wait.
const (
	minPeerTimeout = 100 * time.Millisecond
	maxPeerTimeout = 10 * time.Minute
	maxIOTimeout   = 24 * time.Hour
)
