package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip dev: it starts real processes
	register("", 10, devCommand)
}

func devCommand() *cli.Command {
	return &cli.Command{
		Name:      "dev",
		Usage:     "start three servers on this host, to try it",
		UsageText: "blockrepl dev [--dir DIR] [--size 1GiB] [--on-degraded POLICY]",
		Description: `Starts servers a, b and c on loopback with one volume, vol0, and prints the commands to
attach it, to see its status and to kill a server. Kill the master, and another server
takes over within seconds. Ctrl-C stops them all.

NBD listens on ports 10809, 10819 and 10829. The next port up is for the other servers, the
one after that for commands. If any is taken, all of them move up by hundreds.

Without --dir the data is in a temporary directory, which is removed at the end. The images
are sparse: together they take three times what you write.

EXAMPLES:
   blockrepl dev
   blockrepl dev --dir ~/blockrepl-try --size 8GiB
   blockrepl dev --on-degraded suspend    # kill the master, and take over by hand

EXIT STATUS:
   0 stopped by Ctrl-C or SIGTERM   1 a server could not start   2 wrong usage`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dir", Usage: "keep data, configurations and logs in `DIR` (default: a temporary one)"},
			&cli.StringFlag{Name: "size", Value: "1GiB", Usage: "the volume's `SIZE`"},
			&cli.StringFlag{Name: "on-degraded", Value: devOnDegraded, Usage: "the `POLICY`: majority, suspend or continue, see docs/promises.md"},
			&cli.BoolFlag{Name: "logs", Usage: "print the servers' logs too (default: only in files)"},
		},
		Action: localAction(noArguments, dev),
	}
}

// devOnDegraded is the on_degraded policy of `blockrepl dev`, which runs three servers. The configuration's default is
// different, because it must also work with two servers.
const devOnDegraded = "majority"

// Limits of `blockrepl dev`.
const (
	devStartWait = 20 * time.Second // for three servers to create their volume; longer means a failure
	devStopWait  = 12 * time.Second // a server promises to stop within 10 s
	devPoll      = 100 * time.Millisecond
	devPortTries = 50 // base ports to try, from 10809 to 15709 in steps of 100
)

const (
	devCluster     = "dev"
	devBasePort    = 10809 // the NBD port of server a, unless a port is taken
	devAdminOffset = 2
)

// devAddr returns an address of server number i: for NBD at offset 0, for peers at 1, and for commands at devAdminOffset.
func devAddr(base, i, offset int) client.Addr {
	return client.Addr(fmt.Sprintf("127.0.0.1:%d", base+10*i+offset))
}

var devIDs = []string{"a", "b", "c"}

// devServer is a server that `blockrepl dev` runs as a child process. done is closed when the process has exited.
type devServer struct {
	cfg    *config.Config
	cmd    *exec.Cmd
	admin  *client.Client
	done   chan struct{}
	logged string              // path of its log
	volume client.VolumeStatus // the volume's status, as method healthy last fetched it
}

func dev(c *cli.Context) error {
	size, err := config.ParseSize(c.String("size"))
	if err != nil {
		return term.Usagef("dev: --size: %w", err)
	}
	dir, cleanup, err := devDir(c.String("dir"), c.App.Writer)
	if err != nil {
		return err
	}
	defer cleanup()
	configs, err := devConfigs(dir, size, c.String("on-degraded"))
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	// Pdeathsig fires when the thread that started the child exits, so this goroutine must keep its thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var servers []*devServer
	defer func() {
		stopAll(c.App.Writer, servers)
		stopRestarted(c.App.Writer, configs)
	}()
	for _, cfg := range configs {
		s, err := startDevServer(c, cfg, dir)
		if err != nil {
			return err
		}
		servers = append(servers, s)
	}
	if err := awaitHealthy(ctx, servers); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	showDev(c.App.Writer, dir, servers)
	if v := servers[0].volume; v.SizeBytes != int64(size) && c.IsSet("size") || v.OnDegraded != c.String("on-degraded") && c.IsSet("on-degraded") {
		fmt.Fprintf(c.App.Writer, "vol0 existed already, and keeps its size of %v and on_degraded = %s: change them with `blockrepl volume resize` and `blockrepl volume set`\n", config.Size(v.SizeBytes), v.OnDegraded)
	}
	watchServers(ctx, c.App.Writer, servers)
	return nil
}

// devDir creates the directory for the servers' data, a temporary one if name is "". cleanup removes only a temporary
// directory.
func devDir(name string, w io.Writer) (dir string, cleanup func(), err error) {
	if name == "" {
		dir, err = os.MkdirTemp("", "blockrepl-dev-")
		return dir, func() {
			if err := os.RemoveAll(dir); err != nil {
				fmt.Fprintf(w, "the directory was not removed; is something mounted there? %v\n", err)
			}
		}, err
	}
	if dir, err = filepath.Abs(name); err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	return dir, func() {}, err
}

// devConfigs writes a configuration file for each server. A directory can be reused, because only the addresses differ
// from run to run, and the servers do not store those.
func devConfigs(dir string, size config.Size, onDegraded string) ([]*config.Config, error) {
	base, err := devPorts()
	if err != nil {
		return nil, err
	}
	var configs []*config.Config
	for i, id := range devIDs {
		cfg := config.Default()
		cfg.Cluster = devCluster
		cfg.ID = id
		cfg.Data = filepath.Join(dir, id)
		cfg.NBD, cfg.Peers, cfg.Admin = []client.Addr{devAddr(base, i, 0)}, devAddr(base, i, 1), devAddr(base, i, devAdminOffset)
		for j, other := range devIDs {
			cfg.Servers = append(cfg.Servers, config.Server{ID: other, Addr: devAddr(base, j, 1)})
		}
		cfg.Volumes = []config.Volume{{Name: "vol0", Size: size, Servers: devIDs, OnDegraded: onDegraded}}
		cfg.Complete()
		if problems := cfg.Check(); len(problems) > 0 { // Path is still unset, so errors do not blame a file
			return nil, &term.Failure{Code: term.ExitUsage, Err: cfg.JoinErrors(problems)}
		}
		cfg.Path = filepath.Join(dir, id+".toml")
		if err := config.CheckDataFree(cfg.Data); err != nil { // refuse, or dev would later stop another run's servers as its own
			return nil, fmt.Errorf("dev: %s is in use: its servers are running, started by another `blockrepl dev` or by hand", dir)
		}
		if err := os.WriteFile(cfg.Path, []byte(devTOML(cfg)), 0o644); err != nil {
			return nil, fmt.Errorf("dev: %w", err)
		}
		configs = append(configs, cfg)
	}
	return configs, nil
}

func devTOML(c *config.Config) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# written by `blockrepl dev`\ncluster = %q\nid = %q\ndata = %q\nnbd = [%q]\npeers = %q\nadmin = %q\n",
		c.Cluster, c.ID, c.Data, c.NBD[0], c.Peers, c.Admin)
	for _, s := range c.Servers {
		fmt.Fprintf(&b, "\n[[server]]\nid = %q\naddr = %q\n", s.ID, s.Addr)
	}
	for _, v := range c.Volumes {
		fmt.Fprintf(&b, "\n[[volume]]\nname = %q\nsize = %q\nservers = [\"%s\"]\non_degraded = %q\n",
			v.Name, v.Size, strings.Join(v.Servers, `", "`), v.OnDegraded)
	}
	return b.String()
}

// startDevServer runs this executable again as a server. The server gets its own process group, so that Ctrl-C reaches
// only `blockrepl dev`, which then stops all servers gracefully.
func startDevServer(c *cli.Context, cfg *config.Config, dir string) (*devServer, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("dev: find this program: %w", err)
	}
	s := &devServer{cfg: cfg, done: make(chan struct{}), logged: filepath.Join(dir, cfg.ID+".log")}
	file, err := os.OpenFile(s.logged, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return nil, fmt.Errorf("dev: %w", err)
	}
	s.cmd = exec.Command(self, "serve", "--config", cfg.Path)
	s.cmd.Stdout = file
	if c.Bool("logs") {
		s.cmd.Stdout = io.MultiWriter(file, c.App.ErrWriter)
	}
	s.cmd.Stderr = s.cmd.Stdout
	s.cmd.Env = withoutOwnEnv(os.Environ())
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	if err := s.cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("dev: start server %s: %w", cfg.ID, err), file.Close())
	}
	go func() { // exits with the child; stopAll waits for it
		_ = s.cmd.Wait() // watchServers prints its ProcessState
		file.Close()
		close(s.done)
	}()
	s.admin = client.New(cfg.Admin)
	return s, nil
}

// withoutOwnEnv drops the BLOCKREPL_ variables, because they would override a child server's configuration file.
func withoutOwnEnv(environ []string) []string {
	return slices.DeleteFunc(environ, func(e string) bool { return strings.HasPrefix(e, config.EnvPrefix) })
}

// awaitHealthy waits until every server reports its volume healthy.
func awaitHealthy(ctx context.Context, servers []*devServer) error {
	deadline := time.After(devStartWait)
	for _, s := range servers {
		for !s.healthy(ctx) {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-s.done:
				return fmt.Errorf("dev: server %s ended: %s", s.cfg.ID, lastLine(s.logged))
			case <-deadline:
				return fmt.Errorf("dev: server %s is not healthy after %s: %s", s.cfg.ID, devStartWait, lastLine(s.logged))
			case <-time.After(devPoll):
			}
		}
	}
	return nil
}

func (s *devServer) healthy(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	st, err := s.admin.Status(ctx)
	if err != nil || len(st.Volumes) != 1 {
		return false
	}
	s.volume = st.Volumes[0]
	return s.volume.State == client.StateHealthy
}

func lastLine(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return lines[len(lines)-1]
}

// watchServers reports server exits until ctx is cancelled. It keeps running after the last exit, because
// killing all servers simulates a power cut and their data must survive for the restart.
func watchServers(ctx context.Context, w io.Writer, servers []*devServer) {
	ended := make(chan *devServer, len(servers))
	for _, s := range servers {
		go func() { // exits with its server, at the latest in stopAll
			<-s.done
			ended <- s
		}()
	}
	for left := len(servers); ; {
		select {
		case <-ctx.Done():
			return
		case s := <-ended:
			if ctx.Err() != nil {
				return
			}
			fmt.Fprintf(w, "server %s (pid %d) ended: %v\n   start it again:  %s serve --config %s\n",
				s.cfg.ID, s.cmd.Process.Pid, s.cmd.ProcessState, typedName(), s.cfg.Path)
			left--
			if left == 0 {
				fmt.Fprintln(w, "no server is left: start them again, or end this with Ctrl-C")
			}
		}
	}
}

// stopAll stops all servers together, and waits for them. It sends SIGINT, on which the master does not hand over,
// because the servers that could take over are stopping too.
func stopAll(w io.Writer, servers []*devServer) {
	for _, s := range servers {
		// Signal fails only if the server has exited already.
		_ = s.cmd.Process.Signal(os.Interrupt)
	}
	deadline := time.NewTimer(devStopWait)
	defer deadline.Stop()
	for _, s := range servers {
		select {
		case <-s.done:
			continue
		case <-deadline.C:
		}
		fmt.Fprintf(w, "server %s (pid %d) did not stop within %s and was killed\n", s.cfg.ID, s.cmd.Process.Pid, devStopWait)
		_ = s.cmd.Process.Kill() // fails only if the server has exited already
		<-s.done
		deadline.Reset(time.Second)
	}
}
