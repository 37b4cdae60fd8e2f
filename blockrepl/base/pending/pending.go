// Package pending matches responses to requests by id. A response arrives on another goroutine, or never.
//
//	id, answer := answers.Ask()
//	defer answers.Drop(id)
//	// send the question with id
//	select {
//	case a := <-answer: // the receiver has called Deliver(id, a)
//	case <-ctx.Done():
//	}
//
// Nothing here blocks, because the delivering goroutine may be a link's only reader. Each id gets at most one
// response. The package sets no limits: callers must Drop requests that time out.
package pending

import (
	"math/rand/v2"
	"sync"
)

// Answers tracks the pending requests of one kind. The zero value is ready to use, and safe for concurrent
// use.
type Answers[T any] struct {
	mu     sync.Mutex
	last   uint64            // the last id issued
	asked  map[uint64]chan T // by id
	closed bool
	end    T // the response to every request after Close
}

// Ask registers a request. It returns a unique non-zero id and the channel for the response.
func (a *Answers[T]) Ask() (id uint64, answer <-chan T) {
	ch := make(chan T, 1)
	return a.AskInto(ch), ch
}

// AskInto is like Ask, but delivers to a channel that several requests may share. The channel needs capacity
// for all their responses; those that do not fit are lost.
func (a *Answers[T]) AskInto(answers chan T) (id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last == 0 {
		// Start at a random id, because a reopened volume keeps its connections, and late responses to the ids of its
		// previous instance may still arrive on them.
		a.last = rand.Uint64() >> 1
	}
	a.last++
	a.askLocked(a.last, answers)
	return a.last
}

// AskFor is like Ask, but the caller chooses the id. The id must not be pending already, and AskFor must not
// be mixed with Ask on one Answers.
func (a *Answers[T]) AskFor(id uint64) (answer <-chan T) {
	ch := make(chan T, 1)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.askLocked(id, ch)
	return ch
}

func (a *Answers[T]) askLocked(id uint64, answer chan T) {
	if a.closed {
		trySend(answer, a.end)
		return
	}
	if a.asked == nil {
		a.asked = map[uint64]chan T{}
	}
	a.asked[id] = answer
}

// Deliver passes a response to its request, or discards it if the request is no longer pending.
func (a *Answers[T]) Deliver(id uint64, answer T) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if ch := a.asked[id]; ch != nil {
		delete(a.asked, id)
		trySend(ch, answer)
	}
}

// Drop abandons a request. It does nothing if the request was answered.
func (a *Answers[T]) Drop(id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.asked, id)
}

// DeliverAll answers all pending requests.
func (a *Answers[T]) DeliverAll(answer T) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.deliverAllLocked(answer)
}

// Close answers all pending requests, and future ones immediately.
func (a *Answers[T]) Close(answer T) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	a.end = answer
	a.deliverAllLocked(answer)
}

func (a *Answers[T]) deliverAllLocked(answer T) {
	for _, ch := range a.asked {
		trySend(ch, answer)
	}
	clear(a.asked)
}

func trySend[T any](ch chan T, answer T) {
	select {
	case ch <- answer:
	default: // the channel is full, so the response is lost; see AskInto
	}
}
