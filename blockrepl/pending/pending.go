// Package pending brings answers to those who asked. A question goes out with an id, its answer
// comes back with the same id, in another goroutine and perhaps never.
//
//	id, answer := answers.Ask()
//	defer answers.Drop(id)
//	// send the question with id
//	select {
//	case a := <-answer: // whoever hears it has called Deliver(id, a)
//	case <-ctx.Done():
//	}
//
// Nothing here waits: who delivers may be the only reader of a link. Each id gets at most one
// answer. The package bounds nothing: who asks drops what is not answered in time.
package pending

import "sync"

// Answers are those to questions of one kind. The zero value is ready for use, by any number of
// goroutines.
type Answers[T any] struct {
	mu     sync.Mutex
	last   uint64            // the last id that was given
	asked  map[uint64]chan T // by id
	closed bool
	end    T // the answer to all once closed
}

// Ask gives the id of a new question, never 0 and never used again, and where its answer will come.
func (a *Answers[T]) Ask() (id uint64, answer <-chan T) {
	ch := make(chan T, 1)
	return a.AskInto(ch), ch
}

// AskInto is Ask for who reads the answers to several questions from one channel. It must have
// room for all of them: an answer that finds none is lost.
func (a *Answers[T]) AskInto(answers chan T) (id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last++
	a.askLocked(a.last, answers)
	return a.last
}

// AskFor is Ask where the question has a number of its own. Two questions of one number must not
// be under way at once, nor may other questions of these Answers have ids of Ask.
func (a *Answers[T]) AskFor(id uint64) (answer <-chan T) {
	ch := make(chan T, 1)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.askLocked(id, ch)
	return ch
}

func (a *Answers[T]) askLocked(id uint64, answer chan T) {
	if a.closed {
		give(answer, a.end)
		return
	}
	if a.asked == nil {
		a.asked = map[uint64]chan T{}
	}
	a.asked[id] = answer
}

// Deliver brings an answer to who waits for it. One that nobody waits for any more is lost.
func (a *Answers[T]) Deliver(id uint64, answer T) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if ch := a.asked[id]; ch != nil {
		delete(a.asked, id)
		give(ch, answer)
	}
}

// Drop gives a question up. It does nothing once that was answered.
func (a *Answers[T]) Drop(id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.asked, id)
}

// DeliverAll answers all questions that are open now.
func (a *Answers[T]) DeliverAll(answer T) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.deliverAllLocked(answer)
}

// Close answers all questions that are open now, and at once those that will be asked.
func (a *Answers[T]) Close(answer T) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed, a.end = true, answer
	a.deliverAllLocked(answer)
}

func (a *Answers[T]) deliverAllLocked(answer T) {
	for _, ch := range a.asked {
		give(ch, answer)
	}
	clear(a.asked)
}

func give[T any](ch chan T, answer T) {
	select {
	case ch <- answer:
	default: // AskInto says so
	}
}
