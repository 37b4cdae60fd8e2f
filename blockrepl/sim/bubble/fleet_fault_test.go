package bubble

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// The faults of a fleet. Each is recorded for the oracle, and lasts until its undo is called or the run ends.

// lasting makes sure that undo runs once. A server cannot be closed while its disk hangs.
func (f *fleet) lasting(undo func()) func() {
	undo = sync.OnceFunc(undo)
	f.undo = append(f.undo, undo)
	return undo
}

// hang blocks the fsyncs of a disk that can wait in a bubble, and returns the function that releases them.
func (d *disk) hang() (release func()) {
	d.hung.Store(time.Now().Add(time.Hour).UnixNano())
	return func() {
		d.hung.Store(0)
		d.leave(ampleSpace - 1) // wakes the waiters
		d.leave(ampleSpace)
	}
}

// mayHang reports whether a journal can hang for long. Once its memtable is full, a write waits for the hung fsync
// under a mutex. The write of a second volume would wait for that mutex, which stops virtual time.
func (f *fleet) mayHang() bool { return len(f.all()) == 1 && !f.crowded }

// hangDisk makes the machine's disks hang. Unless mayHang, only the creation of files in its image directory does.
func (f *fleet) hangDisk(m *machine) (undo func()) {
	f.tracef("the disk of %s hangs", m.name)
	d, hangs := m.process().disk, &f.faults[m.i].hangs
	var release func()
	if f.mayHang() {
		release = d.hang()
	} else {
		over := make(chan struct{})
		d.arm(&fault{place: "images", kinds: []errorfs.OpKind{errorfs.OpCreate}, times: math.MaxInt, do: func() { <-over }})
		hangs, release = &f.faults[m.i].imagesHang, func() { close(over) }
	}
	hangs.Store(true)
	return f.lasting(func() {
		f.tracef("the disk of %s answers again", m.name)
		release()
		hangs.Store(false)
	})
}

func (f *fleet) fillDisk(m *machine) (undo func()) {
	f.tracef("the disk of %s fills up", m.name)
	d := m.process().disk
	d.leave(0)
	f.faults[m.i].full.Store(true)
	return f.lasting(func() {
		d.leave(ampleSpace)
		f.faults[m.i].full.Store(false)
	})
}

// limitImages leaves a machine no space beyond the images that it has.
func (f *fleet) limitImages(m *machine) (undo func()) {
	f.tracef("%s has no space beyond %v", m.name, m.process().images())
	f.faults[m.i].capacity.Store(int64(len(m.process().images())))
	return f.lasting(func() { f.faults[m.i].capacity.Store(-1) })
}

// crashLoop starts a machine again and again. It connects each time, but stores nothing before it is killed.
func (f *fleet) crashLoop(m *machine, up, down time.Duration) (undo func()) {
	f.faults[m.i].loops.Store(true)
	m.crash(100)
	var stop atomic.Bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		time.Sleep(2 * peerTimeout) // it drops out of sync
		for {
			time.Sleep(down)
			if err := m.boot(); err != nil {
				f.errorf("start %s: %v", m.name, err)
				return
			}
			if stop.Load() {
				return
			}
			p := m.process()
			release := func() {}
			if f.mayHang() {
				release = p.disk.hang()
			} else {
				p.disk.leave(0)
			}
			time.Sleep(up)
			p.die(100, false)
			release()
			p.bury()
		}
	}()
	return f.lasting(func() {
		stop.Store(true)
		<-done
		f.faults[m.i].loops.Store(false)
	})
}

// restartInTurn restarts the machines one after the other, round after round, until the oracle is content. With
// kill they crash; otherwise they hand over first.
func (f *fleet) restartInTurn(machines []*machine, every time.Duration, kill bool) {
	i := 0
	time.Sleep(peerTimeout)
	f.until(every, func() string {
		open := f.undecided()
		if m := machines[i%len(machines)]; open != "" {
			if i++; kill {
				m.crash(100)
			} else if err := m.stop(true); err != nil {
				f.tracef("stop %s: %v", m.name, err)
			}
			f.restart(m)
		}
		return open
	})
}

func (f *fleet) drain(m *machine, on bool) {
	f.must("/v1/drain", client.DrainRequest{Server: m.name, Undo: !on})
	f.faults[m.i].drained.Store(on)
}

func (f *fleet) restart(m *machine) {
	if err := m.boot(); err != nil {
		f.fatalf("start %s: %v", m.name, err)
	}
}

// nextMove waits for a move to start, and returns "" if none does in time.
func (f *fleet) nextMove(within, poll time.Duration) (volume string, move roster.Move) {
	seen := len(f.eventsOf(client.EventMove))
	for began := time.Now(); time.Since(began) < within; time.Sleep(poll) {
		if list := f.eventsOf(client.EventMove); len(list) > seen {
			e := list[seen]
			return e.Volume, roster.Move{From: f.host(e.Args["from"]).id, To: f.host(e.Args["to"]).id}
		}
	}
	return "", move
}
