package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd"
)

// failover measures how long a master's failure stalls a program that writes and fsyncs files on ext4. The
// servers use default settings, each in its own network namespace. Times are reported, not asserted.
type failover struct {
	t *testing.T
	c *cluster
	n *network
	// look returns the program's state. With begin it resets the longest step.
	look func(begin bool) fsLoadState
}

func startFailover(t *testing.T) *failover {
	t.Helper()
	n := newNetwork(t, "a", "b", "c")
	return &failover{t: t, n: n, c: startCluster(t, n.holding(setup{size: "64MiB", onDegraded: "majority", defaults: true}))}
}

// report makes t the test that fails.
func (f *failover) report(t *testing.T) {
	f.t, f.n.t = t, t
	f.c.report(t)
}

// measureAll runs a subtest for each way to lose the server that leads the volume and has its client.
func (f *failover) measureAll() {
	whole := f.t
	isolating := upset{"isolate", func(s *server) { f.cut("-A", s) }, func(s *server) { f.cut("-D", s) }}
	for _, u := range []upset{killing("kill"), freezing("stop"), isolating, f.c.deposing("move")} {
		whole.Run(u.what, func(t *testing.T) {
			f.report(t)
			defer f.report(whole)
			f.measure(u, failoverRounds())
		})
	}
}

// cut separates a server from the others, but not from its client; -D undoes -A.
func (f *failover) cut(how string, s *server) {
	f.t.Helper()
	var peers []string
	for _, o := range f.c.others(s) {
		peers = append(peers, f.n.host(o.id))
	}
	for _, way := range [][2]string{{"OUTPUT", "-d"}, {"INPUT", "-s"}} {
		tool(f.t, "ip", "netns", "exec", f.n.names[s.id], "iptables", "-w", how, way[0], way[1], strings.Join(peers, ","), "-j", "DROP")
	}
}

// failoverRounds is BLOCKREPL_FAILOVERS, 0 when that is not set.
func failoverRounds() int {
	n, _ := strconv.Atoi(os.Getenv("BLOCKREPL_FAILOVERS"))
	return n
}

// measure plays an upset again and again, each time with all servers healthy, as long as there is time.
func (f *failover) measure(u upset, rounds int) {
	var took, calm []time.Duration
	var err string
	for range rounds {
		if end, ok := f.t.Deadline(); ok && time.Until(end) < time.Minute {
			break
		}
		s := f.leader()
		f.look(true)
		f.awaitSteps()
		calm = append(calm, f.look(true).Longest)
		u.begin(s)
		f.awaitSteps()
		l := f.look(false)
		u.over(s)
		if err = l.Failed; err != "" {
			f.t.Errorf("%s of %s: %s", u.what, s.id, err)
			break
		}
		took = append(took, l.Longest)
		f.t.Logf("%s of %s: %v", u.what, s.id, l.Longest.Round(time.Millisecond))
	}
	if len(took) == 0 {
		f.t.Fatalf("%s: there was no time for a round", u.what)
	}
	load, _ := os.ReadFile("/proc/loadavg")
	f.t.Logf("%s, %d times: the longest step took %s; just before %s; error: %s; load of the host %s", u.what, len(took), medianAndWorst(took), medianAndWorst(calm),
		cmp.Or(err, "none"), strings.TrimSpace(string(load)))
}

func medianAndWorst(list []time.Duration) string {
	list = slices.Sorted(slices.Values(list))
	for i := range list {
		list[i] = list[i].Round(time.Millisecond)
	}
	return fmt.Sprintf("%v in the median and %v at worst", list[len(list)/2], list[len(list)-1])
}

// failoverRest is how long a server that leaves again and again may stay out of sync.
const failoverRest = 3 * time.Minute

// leader waits until all is healthy, and one server leads the volume and has the client.
func (f *failover) leader() *server {
	f.t.Helper()
	f.c.awaitHealthyWithin(failoverRest)
	s := f.c.withClient(volumeName)
	if f.c.master() != s {
		f.c.promote(s)
		f.c.awaitHealthy()
	}
	return s
}

// awaitSteps waits until the program has continued for a while.
func (f *failover) awaitSteps() {
	f.t.Helper()
	from := f.look(false).Steps
	f.c.await(fsRecovery, "the program continues", func() (bool, string) {
		s := f.look(false)
		return s.Failed != "" || s.Steps >= from+fsSteps, fmt.Sprint(s)
	})
}

// TestFailoverPauses measures with the Go client below nbdfuse and a loop device:
//
//	BLOCKREPL_FAILOVERS=50 go test -v ./cmd/blockrepl/e2e -run TestFailoverPauses/kill
func TestFailoverPauses(t *testing.T) {
	if failoverRounds() == 0 {
		t.Skip("takes minutes; BLOCKREPL_FAILOVERS=N runs it")
	}
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0 && exists("/dev/fuse", "/dev/loop-control"), "root, /dev/fuse and /dev/loop-control")
	need(t, "nbdfuse", "losetup", "mount", "fusermount3", "mkfs.ext4", "e2fsck")
	f := startFailover(t)
	d := attachFuse(t, serveRelay(t, f.c))
	tool(t, "mkfs.ext4", "-q", "-F", d.loop)
	d.mount("rw")
	l, err := startFSLoad(d.dir, steadyLoad)
	if err != nil {
		t.Fatal(err)
	}
	f.look = func(begin bool) fsLoadState {
		s := l.now()
		if begin {
			l.mark()
		}
		return s
	}
	f.measureAll()
	if s := l.end(); s.Failed != "" {
		t.Errorf("after %d steps: %s", s.Steps, s.Failed)
	}
	d.unmount()
	tool(t, "e2fsck", "-fn", d.loop)
	d.detach()
	f.c.finish()
}

// relay shows a volume that the Go client has open to programs that know one server only.
type relay struct{ d *client.Disk }

// serveRelay returns the volume's address.
func serveRelay(t *testing.T, c *cluster) (uri string) {
	t.Helper()
	var addrs []client.Addr
	for _, s := range c.servers {
		addrs = append(addrs, client.Addr(s.nbd))
	}
	o := client.Opener{Client: "relay", Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	d, err := o.Open(ctx, volumeName, addrs...)
	if err != nil {
		t.Fatal(err)
	}
	server, err := nbd.NewServer(nbd.Options{Exports: relay{d}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(t.TempDir(), "nbd.sock")
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var served sync.WaitGroup
	served.Go(func() { server.Serve(context.Background(), ln) })
	t.Cleanup(func() { d.Close(); server.Close(); served.Wait() })
	return "nbd+unix:///" + volumeName + "?socket=" + url.QueryEscape(socket)
}

func (r relay) List(context.Context, *nbd.Client) ([]string, error) {
	return []string{volumeName}, nil
}

func (r relay) Describe(context.Context, *nbd.Client, string) (nbd.Info, error) {
	size, err := r.d.Size()
	return nbd.Info{Size: size, MultiConn: true}, err
}

func (r relay) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	info, err := r.Describe(ctx, c, name)
	return r, info, err
}

func (r relay) ReadAt(ctx context.Context, p []byte, off int64) error {
	_, err := r.d.WithContext(ctx).ReadAt(p, off)
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (r relay) Alloc(n int) []byte { return make([]byte, n) }
func (r relay) Free([]byte)        {}

func (r relay) Submit(ctx context.Context, w *nbd.Write) {
	go func() { // ends with the answer, or with ctx
		d := r.d.WithContext(ctx)
		var err error
		switch w.Op {
		case nbd.OpWrite:
			_, err = d.WriteAt(w.Data, w.Off)
		case nbd.OpTrim:
			err = d.Trim(w.Off, w.Len)
		default:
			err = d.Zero(w.Off, w.Len)
		}
		w.Done(err)
	}()
}

func (r relay) Flush(ctx context.Context) error           { return r.d.WithContext(ctx).Flush() }
func (r relay) Cache(context.Context, int64, int64) error { return nil }
func (r relay) Close() error                              { return nil }
func (r relay) Extents(_ context.Context, _, n int64, _ int) ([]nbd.Extent, error) {
	return []nbd.Extent{{Len: n}}, nil
}
