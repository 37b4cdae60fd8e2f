package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

var version = "dev" // set by the linker

const usage = `blockrepl-agent runs the blockrepl server of a Kubernetes node. The Helm chart starts it.

USAGE:
   blockrepl-agent --node NAME --address IP [options]

It needs the host's network and processes, root, and the service account of the chart.

OPTIONS:
   --node NAME              this node's name in Kubernetes
   --address IP             its address, until the Node names another
   --network CIDR           the servers talk in this network, such as 10.9.0.0/24 (default: at --address)
   --cluster NAME           in metrics, certificates and backups; it cannot change (default: kubernetes)
   --port PORT              for the other servers (default: 10810)
   --metrics-port PORT      for monitoring (default: 10812)
   --probe HOST:PORT        answer /readyz there (default: 127.0.0.1:10815)
   --storage-nodes LABELS   nodes with all these labels hold copies, as in disk=ssd,pool=db
                            (default: all but those tainted as the control plane)
   --settings TOML          more keys and tables for the server's configuration
   --retire-after TIME      how long a deleted node may take to register again (default: 1m)
   --upgrade-wait TIME      how long an upgrade waits for healthy volumes (default: 24h)
   --user UID               run the server as this user (default: 65532)
   --version                print the version

EXAMPLES:
   blockrepl-agent --node worker1 --address 10.0.0.1

EXIT STATUS:
   0 stopped by a signal   1 an error   2 wrong usage
`

type options struct {
	node         string
	address      netip.Addr
	network      netip.Prefix
	cluster      string
	port         int
	metricsPort  int
	probe        string
	storageNodes map[string]string
	settings     map[string]any
	retireAfter  time.Duration
	upgradeWait  time.Duration
	user         int
	version      bool

	// The fields below have no flags. Only tests change them.
	dir, runDir string        // dir holds the files that outlive the pod, and runDir the sockets
	program     string        // the path of the blockrepl binary
	release     []string      // the command that releases the node's volumes if it is shutting down
	hostConfig  string        // the configuration file of a server that was installed from a package
	hostAdmin   client.Addr   // the admin address of a server that was installed from a package
	poll        time.Duration // the pause between two rounds of the agent's loop
	foundAfter  time.Duration // how long the first node waits for signs of an existing cluster
}

func main() {
	o, err := parseOptions(os.Args[1:])
	switch {
	case errors.Is(err, flag.ErrHelp):
		fmt.Print(usage)
		return
	case err != nil:
		fmt.Fprintf(os.Stderr, "blockrepl-agent: %v; see blockrepl-agent --help\n", err)
		os.Exit(2)
	case o.version:
		fmt.Println("blockrepl-agent", version)
		return
	}
	// Survive SIGHUP and SIGPIPE, because a node's shutdown also sends SIGHUP, and may end the reader of the log first.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGPIPE)
	stops := make(chan os.Signal, 2)
	signal.Notify(stops, syscall.SIGINT, syscall.SIGTERM)
	api, err := kubeapi.InCluster()
	if err == nil {
		err = newAgent(o, &kube{api}, os.Stderr, slog.New(slog.NewTextHandler(os.Stderr, nil))).run(stops)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "blockrepl-agent:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string) (o options, err error) {
	o = options{dir: "/var/lib/blockrepl", runDir: "/run/blockrepl", program: "/usr/local/bin/blockrepl", poll: 5 * time.Second,
		hostConfig: "/proc/1/root/etc/blockrepl/blockrepl.toml", hostAdmin: client.DefaultAddr, foundAfter: 10 * time.Second}
	// The release command runs this container's blockrepl in the host's mount namespace, which works because the binary
	// is static.
	o.release = []string{"nsenter", "--mount=/proc/1/ns/mnt", fmt.Sprintf("/proc/%d/root%s", os.Getpid(), o.program), "detach", "--at-shutdown"}
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&o.node, "node", "", "")
	flags.TextVar(&o.address, "address", netip.Addr{}, "")
	flags.TextVar(&o.network, "network", netip.Prefix{}, "")
	flags.StringVar(&o.cluster, "cluster", "kubernetes", "")
	flags.IntVar(&o.port, "port", 10810, "")
	flags.IntVar(&o.metricsPort, "metrics-port", 10812, "")
	flags.StringVar(&o.probe, "probe", "127.0.0.1:10815", "")
	flags.Func("storage-nodes", "", func(text string) (err error) {
		o.storageNodes, err = parseLabels(parse.List(text))
		return err
	})
	settings := flags.String("settings", "", "")
	flags.TextVar((*units.Duration)(&o.retireAfter), "retire-after", units.Duration(time.Minute), "")
	flags.TextVar((*units.Duration)(&o.upgradeWait), "upgrade-wait", units.Duration(units.Day), "")
	flags.IntVar(&o.user, "user", 65532, "")
	flags.BoolVar(&o.version, "version", false, "")
	if err := flags.Parse(args); err != nil || o.version {
		return o, err
	}
	switch {
	case flags.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case o.node == "" || !o.address.IsValid():
		return o, errors.New("--node and --address are required")
	case !client.ValidName(o.cluster):
		return o, fmt.Errorf("--cluster %q: want letters, digits, dots, dashes and underscores", o.cluster)
	case min(o.port, o.metricsPort) < 1 || max(o.port, o.metricsPort) > 65535:
		return o, fmt.Errorf("--port %d, --metrics-port %d: want 1 to 65535", o.port, o.metricsPort)
	}
	o.settings, err = parseSettings(*settings)
	return o, err
}
