package resync

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// target is a volume whose image is copied.
type target struct {
	img   *image.Image
	wrote func() // may be nil
	// distrusted is the result of Rely.
	distrusted error

	mu       sync.Mutex
	progress []replica.ResyncProgress
	failed   error
	over     chan struct{} // closed by the last progress, or when it failed
}

func newTarget(img *image.Image) *target { return &target{img: img, over: make(chan struct{})} }

func (v *target) Resize(size int64) error { return v.img.Resize(size, nil) }

func (v *target) Await(_ context.Context, do func() error) error { return do() }

func (v *target) Overwriting(context.Context) error { return nil }

func (v *target) Rely() error { return v.distrusted }

func (v *target) Wrote(int64) {
	if v.wrote != nil {
		v.wrote()
	}
}

func (v *target) Unchecked(record.ServerID) {}
func (v *target) Lost(record.Extent)        {}

func (v *target) Copied() []saved.Sample { return []saved.Sample{{Len: 512}} }

func (v *target) report(p replica.ResyncProgress) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.progress = append(v.progress, p)
	if p.Done {
		close(v.over)
	}
}

func (v *target) fail(err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.failed = err
	close(v.over)
}

// task is one of the whole image, from a server that is asked by ask.
func (v *target) task(size int64, ask func(*wire.HashQuery)) Task {
	return Task{ResyncTask: replica.ResyncTask{ID: 7, To: masters.Server, Epoch: masters, Size: size, High: 1}, Expects: expectsNothing,
		Ask: ask, Report: v.report, Failed: v.fail, Doubted: v.fail}
}

func newJobs() *jobs.Runner { return jobs.New(slog.New(slog.DiscardHandler)) }

func newCopier(t *testing.T, v *target, answers *Answers, server *jobs.Runner) *Copier {
	c := NewCopier(v, v.img, answers, server.Part(nil, nil), now)
	t.Cleanup(c.jobs.Stop)
	return c
}

// A master drops queries when it has too many, and its volume may have another size.
func TestCopySurvivesLostQueries(t *testing.T) {
	rnd := seeded(t)
	size := int64(10*windowBytes + 512*rnd.IntN(1000))
	ours, theirs := sparseImage(t, rnd, size), sparseImage(t, rnd, size/512/2*512)
	var lost []bool
	for range 1000 {
		lost = append(lost, rnd.IntN(3) == 0)
	}
	synctest.Test(t, func(t *testing.T) {
		var answers Answers
		v, a := newTarget(theirs), newAnswerer(t, &source{}, ours)
		l := newLink("b", func(msg wire.Message) { m := msg.(*wire.ExtentData); answers.Deliver(m.ID, m) })
		asked := 0
		c := newCopier(t, v, &answers, newJobs())
		ask := func(q *query) {
			if asked++; !lost[asked%len(lost)] {
				a.enqueue(l, q)
			}
		}
		o := v.task(size, func(q *wire.HashQuery) { ask(ofHashes(q)) })
		o.AskBlocks = func(q *wire.BlockQuery) { ask(ofBlocks(q)) }
		c.Submit(o)
		<-v.over
		if v.failed != nil {
			t.Fatal(v.failed)
		}
		last := v.progress[len(v.progress)-1]
		if !last.Done || last.Offset != size || last.Applied != 42 || last.Task != 7 || len(last.Image) != 1 {
			t.Errorf("the last progress is %+v", last)
		}
		if !slices.IsSortedFunc(v.progress, func(a, b replica.ResyncProgress) int { return int(a.Offset - b.Offset) }) {
			t.Errorf("progress goes back: %+v", v.progress)
		}
	})
	if !bytes.Equal(content(t, ours), content(t, theirs)) {
		t.Error("the copy differs")
	}
}

// Data copied before a link broke is not copied again.
func TestCopyingResumesAtTheOrderedOffset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var answers Answers
		v := newTarget(openImage(t, 4*windowBytes))
		o := v.task(4*windowBytes, nil)
		o.From = 3 * windowBytes
		o.Ask = func(q *wire.HashQuery) {
			if q.Offset != o.From || q.Length != windowBytes || q.Epoch != masters {
				t.Errorf("asked for %d bytes at %d in epoch %v", q.Length, q.Offset, q.Epoch)
			}
			go answers.Deliver(q.ID, &wire.ExtentData{ID: q.ID, Epoch: q.Epoch, Offset: q.Offset, Length: q.Length})
		}
		newCopier(t, v, &answers, newJobs()).Submit(o)
		<-v.over
	})
}

// A wrong answer is refused before anything is written.
func TestCopyingRefusesUnrequestedData(t *testing.T) {
	for what, spoil := range map[string]func(*wire.ExtentData){
		"another offset":  func(m *wire.ExtentData) { m.Offset += Block },
		"another length":  func(m *wire.ExtentData) { m.Length -= Block },
		"another epoch":   func(m *wire.ExtentData) { m.Epoch.Counter++ },
		"chunk outside":   func(m *wire.ExtentData) { m.Chunks[0].Offset = windowBytes },
		"chunk too long":  func(m *wire.ExtentData) { m.Chunks[0].Length = 1 << 50 },
		"chunk too short": func(m *wire.ExtentData) { m.Chunks[0].Data = m.Chunks[0].Data[1:] },
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var answers Answers
				v := newTarget(openImage(t, 2*windowBytes))
				newCopier(t, v, &answers, newJobs()).Submit(v.task(2*windowBytes, func(q *wire.HashQuery) {
					if q.Offset != 0 {
						return
					}
					m := &wire.ExtentData{ID: q.ID, Epoch: q.Epoch, Offset: q.Offset, Length: q.Length,
						Chunks: []wire.Chunk{{Offset: q.Offset, Length: Block, Data: bytes.Repeat([]byte("x"), Block)}}}
					spoil(m)
					go answers.Deliver(q.ID, m)
				}))
				synctest.Wait()
				if v.failed == nil {
					t.Error("it was taken")
				}
				if !record.IsZero(content(t, v.img)) {
					t.Error("something was written")
				}
			})
		})
	}
}

// Only copiesMax volumes resync at once. Each copy that ends frees its slot, even one cancelled before its
// turn.
func TestConcurrentCopiesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var answers Answers
		server := newJobs()
		var asks [copiesMax + 3]atomic.Bool // it copies: no query is answered, and no copying ends by itself
		var copiers []*Copier
		for i := range asks {
			v := newTarget(openImage(t, 512))
			c := newCopier(t, v, &answers, server)
			c.Submit(v.task(512, func(*wire.HashQuery) { asks[i].Store(true) }))
			copiers = append(copiers, c)
			synctest.Wait() // so that they queue in order
		}
		copied := func() (which []int) {
			synctest.Wait()
			for i, c := range copiers {
				if _, ok := c.Progress(); ok && asks[i].Load() {
					which = append(which, i)
				}
			}
			return which
		}
		if got := copied(); len(got) != copiesMax || len(server.List(false)) != len(asks) {
			t.Fatalf("volumes %v are copied, want %d", got, copiesMax)
		}
		stop := Task{ResyncTask: replica.ResyncTask{Stop: true}}
		copiers[copiesMax].Submit(stop) // it still waits
		copiers[3].Submit(stop)
		copiers[0].jobs.Stop()
		got := copied()
		if len(got) != copiesMax || got[0] != 1 || got[len(got)-1] != copiesMax+2 {
			t.Errorf("volumes %v are copied, want all but 0, 3 and %d", got, copiesMax)
		}
	})
}

// A server whose image hung was given more answers than it had space for, since it had asked
// again and again. It read nothing more from the link then, for all volumes, and could not
// even stop.
func TestHungCopyDoesNotBlockTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var answers Answers
		v, hangs := newTarget(openImage(t, 100*windowBytes)), make(chan struct{})
		v.wrote = func() { <-hangs }
		asked := make(chan *wire.HashQuery, 1000)
		newCopier(t, v, &answers, newJobs()).Submit(v.task(v.img.Size(), withoutHoles(&answers, func(q *wire.HashQuery) { asked <- q })))
		time.Sleep(3 * askAgain)
		if len(asked) <= inFlight {
			t.Fatalf("%d queries were sent, want %d and again", len(asked), inFlight)
		}
		for len(asked) > 0 {
			q := <-asked
			answers.Deliver(q.ID, &wire.ExtentData{ID: q.ID, Epoch: q.Epoch, Offset: q.Offset, Length: q.Length,
				Chunks: []wire.Chunk{{Offset: q.Offset, Length: Block, Zero: true}}})
		}
		close(hangs)
	})
}

func TestCopyTakesTurnsWithQuietVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, took = 5 * windowBytes, 4 * time.Millisecond
		var answers Answers
		began := time.Now()
		share := pacer.NewServer(func() time.Duration { return time.Since(began) }).NewVolume(nil)
		share.Hear(masters.Server, pacer.Neighbours{Writes: 1000})
		v := newTarget(openImage(t, size))
		var next int64
		o := v.task(size, func(q *wire.HashQuery) {
			mib := time.Duration(next >> 20) // 8 MiB earn the shortest rest
			if at := time.Since(began); q.Offset != next || q.Length != 256<<10 || at != took*(mib+mib/8*8) {
				t.Errorf("asked for %d bytes at %d after %v", q.Length, q.Offset, at)
			}
			next += q.Length
			time.AfterFunc(took, func() {
				answers.Deliver(q.ID, &wire.ExtentData{ID: q.ID, Epoch: q.Epoch, Offset: q.Offset, Length: q.Length})
			})
		})
		o.Ask = withoutHoles(&answers, o.Ask)
		o.Gate = share.NewGate(pacer.Heal)
		newCopier(t, v, &answers, newJobs()).Submit(o)
		if <-v.over; v.failed != nil || next != size {
			t.Errorf("copied %d bytes: %v", next, v.failed)
		}
	})
}

// withoutHoles answers the hole queries as a master that has none, and passes the others to ask.
func withoutHoles(answers *Answers, ask func(*wire.HashQuery)) func(*wire.HashQuery) {
	return func(q *wire.HashQuery) {
		if q.Block != 0 {
			ask(q)
			return
		}
		answers.Deliver(q.ID, &wire.ExtentData{ID: q.ID, Epoch: q.Epoch, Offset: q.Offset, Length: q.Length})
	}
}
