package objstore

import (
	"context"
	"iter"
	"sync"
	"time"
)

// Comes from: bases, restores and checks, which move many objects. Does: keeps as many requests in flight as the
// store's delay needs. Goes to: the store.

const (
	// ChunksInFlight is the number of concurrent uploads or downloads with which a transfer begins.
	ChunksInFlight = 8
	// InFlightMax bounds the number of concurrent requests, and with it the memory of a transfer: 128 MiB for chunks.
	InFlightMax = 32
	// quickRequest is the duration below which more requests in flight gain nothing.
	quickRequest = 5 * time.Millisecond
)

// window decides how many requests may be in flight. The number doubles while that makes the requests no slower, which
// means that the store's latency limits the transfer. It halves when the requests get slower, because then they only
// queue for the network.
type window struct {
	doubled int           // times that ChunksInFlight has been doubled
	alone   time.Duration // the mean duration of a request in the last round at the initial size, ChunksInFlight

	// The totals of the current round of measuring, which ends after size() requests.
	done   int
	took   time.Duration
	waited bool
}

func (w *window) size() int { return ChunksInFlight << w.doubled }

// note counts a finished request, and adjusts the window at the end of a round. waited says whether the transfer had to
// wait for the request.
func (w *window) note(took time.Duration, waited bool) {
	w.done++
	w.took += took
	w.waited = w.waited || waited
	if w.done < w.size() {
		return
	}
	mean := w.took / time.Duration(w.done)
	if w.doubled == 0 {
		w.alone = mean
	}
	switch {
	case mean > w.alone*7/4:
		w.doubled--
	case w.waited && mean >= quickRequest && mean <= w.alone*5/4 && w.size() < InFlightMax:
		w.doubled++
	}
	*w = window{doubled: w.doubled, alone: w.alone}
}

// Prefetch calls get concurrently for the items of list, and passes the results to take in order.
func Prefetch[K, V any](ctx context.Context, list []K, get func(context.Context, K) (V, error), take func(K, V) error) error {
	return PrefetchAll(ctx, func(yield func(K, error) bool) {
		for _, k := range list {
			if !yield(k, nil) {
				return
			}
		}
	}, get, take)
}

// PrefetchAll is prefetch for items that are found along the way. items and take run on the caller's goroutine.
func PrefetchAll[K, V any](ctx context.Context, items iter.Seq2[K, error], get func(context.Context, K) (V, error), take func(K, V) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	type result struct {
		k    K
		v    V
		err  error
		took time.Duration
	}
	var w window
	var started []chan result
	takeFirst := func() error {
		waited := len(started[0]) == 0
		r := <-started[0]
		started = started[1:]
		if r.err != nil {
			return r.err
		}
		w.note(r.took, waited)
		return take(r.k, r.v)
	}
	for k, err := range items {
		for err == nil && len(started) >= w.size() {
			err = takeFirst()
		}
		if err != nil {
			return err
		}
		got := make(chan result, 1)
		all.Go(func() {
			began := time.Now()
			v, err := get(ctx, k)
			got <- result{k, v, err, time.Since(began)}
		})
		started = append(started, got)
	}
	for len(started) > 0 {
		if err := takeFirst(); err != nil {
			return err
		}
	}
	return nil
}

// Requests runs calls to the store in the background, in any order. One goroutine uses it, and ends with wait.
type Requests struct {
	window   window
	active   int
	finished chan finishedRequest // capacity InFlightMax
	err      error                // the first error of any request
}

type finishedRequest struct {
	err  error
	took time.Duration
}

// NewRequests returns an empty set of requests in flight.
func NewRequests() *Requests { return &Requests{finished: make(chan finishedRequest, InFlightMax)} }

// Reserve waits until another request may start. It returns the error of any earlier one.
func (q *Requests) Reserve() error {
	for q.active >= q.window.size() || len(q.finished) > 0 {
		q.collect()
	}
	return q.err
}

// Start runs call in the background. reserve must precede it.
func (q *Requests) Start(call func() error) {
	q.active++
	go func() {
		began := time.Now()
		err := call()
		q.finished <- finishedRequest{err, time.Since(began)}
	}()
}

// Wait waits for all requests, and returns the first error.
func (q *Requests) Wait() error {
	for q.active > 0 {
		q.collect()
	}
	return q.err
}

func (q *Requests) collect() {
	waited := len(q.finished) == 0
	r := <-q.finished
	q.active--
	q.window.note(r.took, waited)
	if q.err == nil {
		q.err = r.err
	}
}
