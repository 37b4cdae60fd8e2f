package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// startLoops starts the background loops that need the Kubernetes API: the recorder of claims, the drain guards, the
// watch of pending pods and the check of the shares' Services. They end with ctx.
// Both replicas of the controller run them, which is safe because each round reads the state anew
// and corrects what differs, and because the guards coordinate through their ledger.
func (c *controller) startLoops(ctx context.Context, o options, running *sync.WaitGroup) error {
	keepsServices := o.shares != "" && o.node == ""
	if !o.record && o.guards == "" && !o.watchPods && !keepsServices {
		return nil
	}
	api, err := kubeapi.InCluster()
	if err != nil {
		return fmt.Errorf("--record-claims, --guards, --watch-pods and --shares need Kubernetes: %w", err)
	}
	start := func(round func(context.Context) error, every time.Duration, wakeups <-chan struct{}, message string) {
		running.Go(func() { repeat(ctx, round, every, wakeups, c.log, message) })
	}
	if o.record {
		c.recorder = &recorder{cluster: c.cluster, api: api, wakeups: make(chan struct{}, 1)}
		start(c.recorder.round, recordEvery, c.recorder.wakeups, "Kubernetes claims are not recorded, so a restore would not bring them back")
	}
	if o.guards != "" {
		g := &guards{readState: c.readState, newSalt: rand.Text, api: api, log: c.log, namespace: o.guards, image: o.guardImage}
		start(g.round, guardEvery, nil, "the guard pods, which delay the drain of a node that volumes need, are not up to date")
	}
	if o.watchPods {
		w := &pendingWatch{api: api, log: c.log}
		start(w.round, pendingEvery, nil, "the pod of a server or driver gets no event if it waits on a full node")
	}
	if keepsServices {
		c.services = &services{cluster: c.cluster, api: api, namespace: o.shares}
		start(c.services.round, servicesEvery, nil, "the Services of ReadWriteMany claims are not checked")
	}
	return nil
}

// repeat calls round at the interval every until ctx ends, and sooner after an error or a signal on wakeups. It logs
// message with each error that differs from the previous one.
func repeat(ctx context.Context, round func(context.Context) error, every time.Duration, wakeups <-chan struct{}, log *slog.Logger, message string) {
	for failures, said := 0, ""; ; {
		bounded, cancel := context.WithTimeout(ctx, callTimeout)
		pause := every
		err := round(bounded)
		cancel()
		if err == nil {
			failures = 0
			said = ""
		} else if ctx.Err() == nil {
			failures++
			pause = backoff.Between(roundGap, every).After(failures)
			if said != err.Error() {
				log.Warn(message, "err", err)
			}
			said = err.Error()
		}
		if !clock.Sleep(ctx, roundGap) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-wakeups:
		case <-time.After(pause - roundGap):
		}
	}
}
