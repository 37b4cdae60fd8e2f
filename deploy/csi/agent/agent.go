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
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// askWait bounds the commands of one step to the node's server.
	askWait = 30 * time.Second
	// startWait is how long a server that has run before waits for news from Kubernetes.
	startWait = 3 * time.Second
	// releaseWait bounds the release of the node's volumes at a shutdown, which takes at most 40 seconds.
	releaseWait = 45 * time.Second
	// probeWait bounds the reading of a probe's request.
	probeWait = 10 * time.Second
	// choresEvery is the number of rounds between two steps of a drain or a retirement, which ask all servers.
	choresEvery = 3
)

type agent struct {
	options
	api    *kube
	admin  *client.Client
	output io.Writer // of the programs that it starts
	log    *slog.Logger

	server  atomic.Pointer[process]    // nil until it is started
	ready   atomic.Pointer[os.Process] // the last that has caught up
	aside   atomic.Bool                // the node has a server of its own, and all is well
	leaving atomic.Bool                // the pod was told to end, and the chart no longer selects its node
	said    sync.Map                   // the last error of each kind, as text

	// Only follow uses the rest.
	state   state
	at      addresses
	issued  issued
	stale   bool                 // the server has not read its present files
	alone   time.Time            // since when the registry is known to be empty
	deleted map[string]time.Time // by id: since when a server's node is known to be deleted
}

func newAgent(o options, api *kube, output io.Writer, log *slog.Logger) *agent {
	return &agent{options: o, at: addresses{node: o.address}, api: api, admin: client.New(client.Addr(o.adminSocket())), output: output, log: log, deleted: map[string]time.Time{}}
}

// run keeps the node's server running until a signal arrives. A second one ends the wait of an upgrade.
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
	go probes.Serve(ln) // if it fails, the pod is not ready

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

// follow runs rounds until ctx ends.
func (a *agent) follow(ctx context.Context) {
	if a.state.ID == "" && a.hostHasServer() {
		a.log.Info("this node has a blockrepl server of its own, so this pod starts none; servers.enabled=false removes these pods")
		for ok := true; ok; ok = clock.Sleep(ctx, a.poll) {
			a.report("cannot join", a.standAside(ctx))
		}
		return
	}
	if a.state.ID != "" { // the node's pods are waiting for their volumes
		soon, cancel := context.WithTimeout(ctx, startWait)
		_, _ = a.join(soon)            // the first round reports it
		_ = a.releaseUpgradeLock(soon) // otherwise it runs out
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
		if round%choresEvery == 0 {
			if err == nil {
				a.report("a deleted node is not retired yet", a.retireDeleted(ctx))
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

// prepareStop does what needs the running server: unmounting at a shutdown, or waiting during an upgrade.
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

// releaseVolumes does nothing unless the node is shutting down.
func (a *agent) releaseVolumes() {
	server := a.server.Load().running()
	if server == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, a.release[0], a.release[1:]...)
	cmd.Env = append(os.Environ(), fmt.Sprint("MAINPID=", server.Pid))
	cmd.Stdout = lossy{a.output}
	cmd.Stderr = lossy{a.output}
	cmd.WaitDelay = time.Second
	a.report("cannot release the node's volumes", cmd.Run())
}

// report logs an error, unless the last one with that message was the same.
func (a *agent) report(message string, err error) {
	if err == nil {
		a.said.Delete(message)
	} else if last, _ := a.said.Swap(message, err.Error()); last != err.Error() {
		a.log.Warn(message, "err", err)
	}
}
