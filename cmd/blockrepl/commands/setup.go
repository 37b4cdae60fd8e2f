package commands

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
)

// Comes from: a host that has the program and nothing else. Does: writes the configuration and
// the keys of its server, and a file for each other server that does the same there. Goes to:
// the operator, who starts the servers.

func setupCommand() *cli.Command {
	return &cli.Command{
		Name:      "setup",
		Usage:     "write a server's configuration and certificates",
		UsageText: "blockrepl setup --size SIZE ADDRESS ADDRESS …\n   blockrepl setup --no-volume ADDRESS ADDRESS …\n   blockrepl setup --from FILE",
		Description: `Writes a commented configuration and certificates for a new cluster with one volume, and
prints the commands to type next. It starts nothing. On a terminal it asks for what is
missing. --no-volume leaves the cluster empty, as for "blockrepl backup restore --all".

On the first host, give the addresses of all servers, this host's first. They become
servers a, b, c and so on. For each other host it writes a file with that host's
configuration and keys. "setup --from FILE" installs it there; "-" reads it from a pipe,
such as ssh.

Servers speak TLS with each other, and accept NBD clients only from their own host. Every
server exports every volume. Name each host that only uses volumes with --door: its server
stores nothing. For clients that cannot run a door, --open-nbd opens port 10809, and anyone
who reaches it may write.

Nothing is overwritten. With two servers, writes wait while one is away. With three or more,
the others continue, and replace a dead master by themselves (on_degraded = "majority").

EXAMPLES:
   blockrepl setup
   blockrepl setup --size 100GiB 10.0.0.1 10.0.0.2 10.0.0.3
   blockrepl setup --size 100GiB --door 10.0.0.9 10.0.0.1 10.0.0.2 10.0.0.3
   blockrepl setup --no-volume 10.0.0.1 10.0.0.2 10.0.0.3
   ssh root@10.0.0.2 blockrepl setup --from - </etc/blockrepl/certs/server-b.setup

EXIT STATUS:
   0 done   1 an error   2 wrong usage, or something would be overwritten`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "size", Usage: "`SIZE` of the volume, such as 100GiB; it can grow later"},
			&cli.StringFlag{Name: "volume", Value: "vol0", Usage: "the volume's `NAME`"},
			&cli.BoolFlag{Name: "no-volume", Usage: "create no volume"},
			&cli.StringFlag{Name: "cluster", Value: "main", Usage: "the cluster's `NAME`"},
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl", Usage: "write below `DIR`; --from defaults to the first host's directory"},
			&cli.StringSliceFlag{Name: "door", Usage: "add a server without volumes at `ADDRESS`, for the clients of that host"},
			&cli.BoolFlag{Name: "open-nbd", Usage: "accept NBD clients from other hosts, on every server that is not a door"},
			&cli.StringFlag{Name: "from", Usage: "install the `FILE` that setup on the first host made for this host"},
			dryRunFlag(),
		},
		Action: setup,
	}
}

// plan describes the cluster to set up.
type plan struct {
	Cluster, Volume, Size string // Volume is "" for an empty cluster
	Dir                   string // the directory of the configuration, on each host
	Hosts                 []planHost
	OpenNBD               bool // servers, but not doors (proxies), accept NBD clients from other hosts
	Systemd               bool
}

type planHost struct {
	ID, Host string
	Door     bool
}

// At returns the host's address with a port. It is exported for the template.
func (h planHost) At(port string) string { return net.JoinHostPort(h.Host, port) }

// certs returns the directory on the first host that holds the CA and the keys of all servers.
func (p *plan) certs() string { return filepath.Join(p.Dir, "certs") }

func setup(c *cli.Context) error {
	if from := c.String("from"); from != "" {
		if err := term.CheckArgs(c, 0, 0, ""); err != nil {
			return err
		}
		dir := ""
		if c.IsSet("dir") {
			dir = c.String("dir")
		}
		return setupFrom(c.App.Writer, from, dir, c.Bool("dry-run"))
	}
	p := &plan{Cluster: c.String("cluster"), Volume: c.String("volume"), Size: c.String("size"), Dir: c.String("dir"), OpenNBD: c.Bool("open-nbd"), Systemd: underSystemd()}
	addresses := c.Args().Slice()
	if c.Bool("no-volume") {
		if c.IsSet("size") || c.IsSet("volume") {
			return term.Usagef("setup: --no-volume takes neither --size nor --volume")
		}
		p.Volume = ""
	}
	lacksSize := func() bool { return p.Size == "" && !c.Bool("no-volume") }
	if (len(addresses) == 0 || lacksSize()) && term.IsTerminal(c.App.Reader) {
		q := term.NewPrompt(c.App.Reader, c.App.Writer)
		if len(addresses) == 0 {
			addresses = strings.Fields(q.Ask("Addresses of all servers, this host's first (such as 10.0.0.1 10.0.0.2 10.0.0.3):", checkSetupHosts))
		}
		if lacksSize() {
			p.Size = q.Ask("Size of the volume (such as 100GiB):", checkSetupSize)
		}
		if q.Err != nil {
			return fmt.Errorf("setup: %w", q.Err)
		}
	}
	if len(addresses) == 0 || lacksSize() {
		return term.Usagef("setup: needs --size SIZE and the addresses of all servers, this host's first; --no-volume needs no size; see `%s --help`", c.Command.HelpName)
	}
	err := checkSetupHosts(strings.Join(addresses, " "))
	if !c.Bool("no-volume") {
		err = errors.Join(err, checkSetupSize(p.Size), checkNewVolume(p.Volume))
	}
	if err != nil {
		return term.Usagef("setup: %w", err)
	}
	all := slices.Concat(addresses, c.StringSlice("door"))
	if len(all) > setupHostsMax {
		return term.Usagef("setup: at most %d hosts are allowed; add more later with `blockrepl server invite`", setupHostsMax)
	}
	if err := checkHosts(slices.Clone(all)); err != nil {
		return term.Usagef("setup: --door: %w", err)
	}
	for i, text := range all {
		host, _ := plainHost(text) // validated above
		p.Hosts = append(p.Hosts, planHost{string(rune('a' + i)), host, i >= len(addresses)})
	}
	return p.write(c.App.Writer, c.Bool("dry-run"))
}

// setupServersMax bounds the servers of the first volume. Further servers join later.
const setupServersMax = 7

// setupHostsMax bounds the servers and doors (proxies) of a new cluster together, because setup gives each a single
// letter as its id.
const setupHostsMax = 26

// checkSetupHosts validates the addresses of the first volume's servers.
func checkSetupHosts(text string) error {
	hosts := strings.Fields(text)
	if len(hosts) == 0 || len(hosts) > setupServersMax {
		return fmt.Errorf("give the addresses of 1 to %d servers", setupServersMax)
	}
	return checkHosts(hosts)
}

// checkHosts validates and normalizes addresses. The first must belong to this host.
func checkHosts(hosts []string) error {
	for i, text := range hosts {
		h, err := plainHost(text)
		if err != nil {
			return err
		}
		if slices.Contains(hosts[:i], h) {
			return fmt.Errorf("%s is named twice", h)
		}
		hosts[i] = h
	}
	ln, err := net.Listen("tcp", net.JoinHostPort(hosts[0], "0"))
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("%s is not an address of this host; the first one must be", hosts[0])
	}
	if err != nil {
		return fmt.Errorf("the first address must be this host's: %w", err)
	}
	defer ln.Close()
	if at, ok := ln.Addr().(*net.TCPAddr); ok && at.IP.IsLoopback() && len(hosts) > 1 {
		return fmt.Errorf("the other servers cannot reach %s, which is on loopback here (%s): use an address in their network", hosts[0], at.IP)
	}
	return nil
}

func checkSetupSize(text string) error {
	size, err := config.ParseSize(text)
	return cmp.Or(err, size.CheckVolume())
}

// underSystemd makes the same check as sd_booted(3).
func underSystemd() bool { return exists("/run/systemd/system") }

// startCommand returns the command that starts the server and, under systemd, enables it at boot.
func startCommand(config string) string {
	if underSystemd() {
		return "systemctl enable --now blockrepl"
	}
	return "blockrepl serve --config " + config
}

// printNextSteps prints a summary and the commands to run next.
func (p *plan) printNextSteps(w io.Writer, configFile string) {
	volume := "no volume"
	last := "create a volume, or restore those of a lost cluster:\n   blockrepl volume create NAME SIZE\n   blockrepl backup restore --all --archive URL --key FILE"
	if p.Volume != "" {
		volume = fmt.Sprintf("volume %s with %s", p.Volume, p.Size)
		last = "wait until the volume is healthy:\n   blockrepl status --watch"
	}
	fmt.Fprintf(w, "wrote %s and the keys beside it: cluster %s, %s\n", configFile, p.Cluster, volume)
	if cfg := config.Default(); cfg.ReadFile(configFile) == nil {
		cfg.Complete()
		for _, text := range cfg.SpaceWarnings() {
			fmt.Fprintln(w, "note: "+text)
		}
	}
	if len(p.Hosts) > 1 {
		fmt.Fprintf(w, "note: %s has the keys of the CA and of all servers: once they run, move it to a safe place\n", p.certs())
	}
	p.printClientNote(w, p.Hosts[0])
	fmt.Fprintln(w, "\nnext, here:")
	for _, h := range p.Hosts[1:] {
		there := "blockrepl setup --from -"
		if p.Systemd {
			there = "'" + there + " && " + startCommand(configFile) + "'"
		}
		fmt.Fprintf(w, "   ssh root@%s %s <%s\n", h.Host, there, p.bundle(h))
	}
	fmt.Fprintln(w, "   "+startCommand(configFile))
	if len(p.Hosts) > 1 && !p.Systemd {
		fmt.Fprintf(w, "on each other host:\n   %s\n", startCommand(configFile))
	}
	fmt.Fprintln(w, "once all of them run, "+last)
}

// printClientNote explains how clients reach the volumes, given the NBD addresses of host h.
func (p *plan) printClientNote(w io.Writer, h planHost) {
	if p.OpenNBD && !h.Door {
		fmt.Fprintf(w, "note: anyone who reaches %s may write; [nbd_tls] in the configuration restricts that\n", h.At("10809"))
		return
	}
	fmt.Fprintln(w, "note: clients connect to the server on their own host, at 127.0.0.1:10809, which exports the volumes")
	group := "the server's group; [nbd_socket] in the configuration names another"
	if p.Systemd {
		group = "the group disk"
	}
	fmt.Fprintln(w, "note: it admits root and "+group)
	if !h.Door {
		fmt.Fprintf(w, "note: another host needs a door (a proxy: `blockrepl server invite`, then `blockrepl join --door`); if it cannot run one, add %q to nbd in the configuration\n", h.At("10809"))
	}
}
