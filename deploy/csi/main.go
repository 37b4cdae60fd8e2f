package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"k8s.io/klog/v2"
)

var version = "dev" // set by the linker

const usage = `blockrepl-csi provides blockrepl volumes to Kubernetes, Nomad and Docker.

USAGE:
   blockrepl-csi --endpoint unix:///PATH [--node NAME] [--admin ADDR] [--nbd ADDR]
   blockrepl-csi restore | activate | claims   bring claims back; see blockrepl-csi restore --help
   blockrepl-csi adopt VOLUME NAMESPACE/CLAIM  give a volume a claim; see blockrepl-csi adopt --help

It needs a blockrepl server or door on the same host, and the host's network. With --node
it also attaches and mounts volumes, which needs root, the host's /dev and the nbd module.
Mounted volumes keep working while it restarts.

OPTIONS:
   --endpoint unix:///PATH   listen for the orchestrator on this socket
   --node NAME               this host's name in the orchestrator (default: controller only)
   --admin ADDR,...          the server's address for commands; the first that answers counts
                             (default: unix:/run/blockrepl/admin.sock,127.0.0.1:10811)
   --nbd ADDR                its address for clients (default: unix:/run/blockrepl/nbd.sock)
   --copies N                the copies of a class that names none; a claim waits for that many
                             servers (default: 3, or as many as the cluster has servers)
   --purge                   free a deleted volume's space at once (default: after 7 days)
   --record-claims           in Kubernetes, note each claim in its volume, and so in the archive
   --guards NAMESPACE        in Kubernetes, keep pods there that hold up the drain of a needed node
   --guard-image IMAGE       the image of those pods
   --watch-pods              in Kubernetes, warn of a server or driver that waits on a full node
   --shares NAMESPACE        in Kubernetes, keep the Services of ReadWriteMany file systems there
   --addresses IP,...        with --node and --shares, where other nodes reach this one
   --run-dir DIR             with --node and --shares, keep mounts and passphrases there, in memory
                             (default: /run/blockrepl-csi)
   --probes HOST:PORT        answer HTTP there: /healthz, and /readyz while the server answers
   --volume-condition        also report health as before CSI 1.13, which Kubernetes 1.34 needs
   --version                 print the version

Each option can be set in the environment, as BLOCKREPL_CSI_NODE or BLOCKREPL_CSI_VOLUME_CONDITION.

EXAMPLES:
   blockrepl-csi --endpoint unix:///csi/csi.sock
   blockrepl-csi --endpoint unix:///csi/csi.sock --node worker1

EXIT STATUS:
   0 stopped by a signal   1 an error   2 wrong usage
`

type options struct {
	socket     string // the path of the gRPC socket
	node       string // this host's name; "" to run without the node service
	admin      []client.Addr
	nbd        client.Addr
	probes     string // the HTTP address for probes; "" for none
	condition  bool   // report each volume's health as a VolumeCondition of CSI 1.12; set by --volume-condition
	copies     int    // 0: the servers' default
	purge      bool
	record     bool
	guards     string // the namespace of the guard pods; "" for none
	guardImage string
	watchPods  bool
	shares     string       // the namespace of the shares' Services; "" for no shares
	addresses  []netip.Addr // of this node
	runDir     string
	version    bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		os.Exit(runCommand(ctx, os.Args[1], os.Args[2:], os.Stdout, os.Stderr))
	}
	o, err := parseOptions(os.Args[1:], os.Getenv)
	switch {
	case errors.Is(err, flag.ErrHelp):
		fmt.Print(usage)
		return
	case err != nil:
		fmt.Fprintf(os.Stderr, "blockrepl-csi: %v; see blockrepl-csi --help\n", err)
		os.Exit(2)
	case o.version:
		fmt.Println("blockrepl-csi", version)
		return
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	klog.SetSlogLogger(log) // the library mount-utils logs through klog
	if err := serve(ctx, o, log); err != nil {
		fmt.Fprintln(os.Stderr, "blockrepl-csi:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string, getenv func(string) string) (o options, err error) {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	endpoint := flags.String("endpoint", "", "")
	flags.StringVar(&o.node, "node", "", "")
	admin := flags.String("admin", adminDefault, "")
	flags.StringVar(&o.probes, "probes", "", "")
	flags.BoolVar(&o.condition, "volume-condition", false, "")
	flags.StringVar((*string)(&o.nbd), "nbd", "unix:/run/blockrepl/nbd.sock", "")
	flags.IntVar(&o.copies, "copies", 0, "")
	flags.BoolVar(&o.purge, "purge", false, "")
	flags.BoolVar(&o.record, "record-claims", false, "")
	flags.StringVar(&o.guards, "guards", "", "")
	flags.StringVar(&o.guardImage, "guard-image", "", "")
	flags.BoolVar(&o.watchPods, "watch-pods", false, "")
	flags.StringVar(&o.shares, "shares", "", "")
	addresses := flags.String("addresses", "", "")
	flags.StringVar(&o.runDir, "run-dir", "/run/blockrepl-csi", "")
	flags.VisitAll(func(f *flag.Flag) {
		name := "BLOCKREPL_CSI_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		if value := getenv(name); value != "" && f.Value.Set(value) != nil {
			want := "true or false"
			if f.Name == "copies" {
				want = "a number"
			}
			err = fmt.Errorf("%s=%q: want %s", name, value, want)
		}
	})
	flags.BoolVar(&o.version, "version", false, "")
	if err := errors.Join(err, flags.Parse(args)); err != nil || o.version {
		return o, err
	}
	path, isUnix := strings.CutPrefix(*endpoint, "unix://")
	o.socket = path
	switch {
	case flags.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case !isUnix || !strings.HasPrefix(path, "/"):
		return o, fmt.Errorf("--endpoint %q: want unix:///PATH", *endpoint)
	case o.copies < 0 || o.copies > option.CopiesMax:
		return o, fmt.Errorf("--copies %d: want 1 to %d", o.copies, option.CopiesMax)
	case o.guards != "" && o.guardImage == "":
		return o, errors.New("--guards needs --guard-image")
	case !filepath.IsAbs(o.runDir):
		return o, fmt.Errorf("--run-dir %q: want an absolute path", o.runDir)
	case !o.nbd.Local(): // the devices keep one fencing token, which is safe only with the server on this host; see attach.Local
		return o, fmt.Errorf("--nbd %q: want the server on this host, at unix:/PATH or on loopback", o.nbd)
	}
	if o.shares != "" && o.node != "" {
		for text := range strings.SplitSeq(*addresses, ",") {
			address, err := netip.ParseAddr(strings.TrimSpace(text))
			if err != nil {
				return o, fmt.Errorf("--addresses %q: want this node's IP addresses", *addresses)
			}
			o.addresses = append(o.addresses, address)
		}
	}
	o.admin, err = parseAddrs(*admin)
	return o, errors.Join(err, o.nbd.Check())
}
