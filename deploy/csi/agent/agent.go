package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// askWait is the timeout for the admin commands that one step of the agent sends to the node's server.
	askWait = 30 * time.Second
	// startWait is how long a starting agent waits for Kubernetes before it starts an already registered server from
	// the saved state.
	startWait = 3 * time.Second
	// releaseWait is the timeout for unmounting and detaching the node's volumes at a shutdown, which takes at most 55
	// seconds.
	releaseWait = 60 * time.Second
	// releasePause is the pause before the release is repeated, in which the shutdown finishes sending its signals.
	releasePause = 250 * time.Millisecond
	// probeWait is the timeout for reading the HTTP request of a readiness probe.
	probeWait = 10 * time.Second
	// slowStepsEvery is the number of rounds of the agent's loop between two steps of a drain or a retirement. Those steps
	// run less often because they query all servers.
	slowStepsEvery = 3
)

type agent struct {
	options
	api    *kube
	admin  *client.Client
	output io.Writer // receives the output of the programs that the agent starts
	log    *slog.Logger

	server      atomic.Pointer[process]    // runs the node's blockrepl server; nil until that is started
	ready       atomic.Pointer[os.Process] // the last server process that passed the readiness check
	standsAside atomic.Bool                // the host has its own blockrepl server, so the agent starts none and reports ready
	leaving     atomic.Bool                // the pod was told to end, and the chart no longer selects its node
	lastLogged  sync.Map                   // by log message: the text of the last error that report has logged

	// The fields below belong to the goroutine that runs follow.
	state      state
	at         addresses
	issued     issued
	stale      bool                 // the configuration or certificate has changed, and the server has not reloaded it
	emptySince time.Time            // since when the registry is known to be empty
	deleted    map[string]time.Time // by server id: since when the server's Node is known to be deleted
}

func newAgent(o options, api *kube, output io.Writer, log *slog.Logger) *agent {
	return &agent{options: o, at: addresses{node: o.address}, api: api, admin: client.New(client.Addr(o.adminSocket())), output: output, log: log, deleted: map[string]time.Time{}}
}

// run keeps the node's server running until a signal arrives. During an upgrade, run then waits until the server may
// stop; a second signal ends that wait.
func (a *agent) run(stops <-chan os.Signal) (err error) {
	if a.state, err = loadState(a.file("state.json")); err != nil {
		return err
	}
	ln, err := net.Listen("tcp", a.probe)
	if err != nil {
		return fmt.Errorf("--probe: %w", err)
	}
	probes := &http.Server{Handler: http.HandlerFunc(a.answerProbe), ReadHeaderTimeout: probeWait, IdleTimeout: probeWait}
	defer probes.Close()
	go probes.Serve(ln) // if serving fails, Kubernetes sees the pod as not ready

	a.log.Info("starting", "version", version, "node", a.node)
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() { a.follow(ctx) })
	<-stops
	a.prepareStop(stops)
	cancel()
	following.Wait()
	a.stopServer()
	a.admin.Close()
	return nil
}

// follow is the agent's main loop. In each round it reads Kubernetes and brings the node's server up to date, until ctx
// ends.
func (a *agent) follow(ctx context.Context) {
	if a.state.ID == "" && a.hostHasServer() {
		a.log.Info("this node has a blockrepl server of its own, so this pod starts none; servers.enabled=false removes these pods")
		for ok := true; ok; ok = clock.Sleep(ctx, a.poll) {
			a.report("cannot join", a.standAside(ctx))
		}
		return
	}
	if a.state.ID != "" { // already registered: start the server soon, because the node's pods are waiting for their volumes
		soon, cancel := context.WithTimeout(ctx, startWait)
		_, _ = a.join(soon)            // the first round of the loop reports an error
		_ = a.releaseUpgradeLock(soon) // if this fails, the lock expires by itself
		cancel()
		a.report("cannot run the server", a.serve(ctx))
	}
	for round := 1; ; round++ {
		n, err := a.join(ctx)
		if ctx.Err() != nil {
			return
		}
		a.report("cannot follow Kubernetes; a server that has run before continues", err)
		a.report("cannot run the server", a.serve(ctx))
		if round%slowStepsEvery == 0 {
			if err == nil {
				a.report("a deleted node is not retired yet: its server is still listed in the cluster", a.retireDeleted(ctx))
				a.report("cannot follow the node's cordon", a.followCordon(ctx, n.Spec.Unschedulable))
			}
			if leaving := a.leaving.Load(); leaving || err == nil {
				a.report("cannot change the node's role", a.followRole(ctx, !leaving && n.stores(a.storageNodes)))
			}
			a.report("cannot run the server", a.serve(ctx))
		}
		if !clock.Sleep(ctx, a.poll) {
			return
		}
	}
}

// prepareStop does the work that must precede a stop of the server. At a node's shutdown it unmounts the volumes, and
// during an upgrade it waits for the upgrade lock.
func (a *agent) prepareStop(stops <-chan os.Signal) {
	a.releaseVolumes()
	ctx, cancel := context.WithCancelCause(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		a.awaitUpgradeLock(ctx)
	}()
	select {
	case <-done:
		cancel(nil)
	case <-stops:
		cancel(errors.New("another signal has arrived"))
		<-done
		a.releaseVolumes() // the node may be shutting down now
	}
}

// releaseVolumes runs the command that unmounts and detaches the node's volumes. That command does nothing unless the
// node is shutting down. The command also runs while the server is down, because the volumes' requests would otherwise
// wait for the server and hold up the shutdown.
func (a *agent) releaseVolumes() {
	if a.server.Load() == nil && a.hostHasServer() {
		return // the unit of that server runs the command
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseWait)
	defer cancel()
	// At a shutdown, systemd keeps looking for new processes in the container and signals each one, so it may hit the
	// command that the agent has just started. The command ignores those signals, but cannot do so in its first moments.
	err := a.runRelease(ctx)
	for endedByShutdown(err) && clock.Sleep(ctx, releasePause) {
		a.log.Info("a signal has ended the release of the node's volumes, which starts again", "err", err)
		err = a.runRelease(ctx)
	}
	a.report("cannot release the node's volumes", err)
}

func (a *agent) runRelease(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, a.release[0], a.release[1:]...)
	if server := a.server.Load().running(); server != nil {
		cmd.Env = append(os.Environ(), fmt.Sprint("MAINPID=", server.Pid))
	}
	cmd.Stdout = lossy{a.output}
	cmd.Stderr = lossy{a.output}
	cmd.WaitDelay = time.Second
	return cmd.Run()
}

// endedByShutdown reports whether err says that a command has died of one of the signals that a shutdown sends first.
func endedByShutdown(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return false
	}
	status, _ := exit.Sys().(syscall.WaitStatus)
	return status.Signal() == syscall.SIGTERM || status.Signal() == syscall.SIGHUP
}

// report logs err under message, unless the previous call with that message had the same error. It logs nothing for a
// nil err.
func (a *agent) report(message string, err error) {
	if err == nil {
		a.lastLogged.Delete(message)
	} else if last, _ := a.lastLogged.Swap(message, err.Error()); last != err.Error() {
		a.log.Warn(message, "err", err)
	}
}
