package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The checks of the fleet run. Rosters and moves are sampled every fleetLook; the simulators check every step.

const (
	fleetLook       = 3 * time.Second
	fleetWriters    = 20 // volumes that are written throughout
	fleetWriteEvery = 500 * time.Millisecond
	fleetBlockSize  = 4096
)

func fleetVolume(i int) string { return fmt.Sprint("vol", i) }

func fleetBlock(volume, n int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%8d%8d", volume, n), fleetBlockSize/16)
}

// open opens a volume at one server. With own it reads that server's own copy.
func (f *fleet) open(volume, server int, own bool) *client.Disk {
	ctx, cancel := context.WithTimeout(f.b.ctx, waitMax)
	defer cancel()
	o := client.Opener{Client: "bench", Stale: own, Silence: waitMax} // only the door fails over
	return must(o.Open(ctx, fleetVolume(volume), client.Addr(fleetAddr(server, 10809)))).WithContext(f.b.ctx)
}

// settle waits until every volume is healthy on three servers that are not gone.
func (f *fleet) settle() client.ClusterStatus {
	for began, looks := time.Now(), 1; ; looks++ {
		st, _ := f.look()
		left, example := f.volumes-len(st.ClusterVolumes), ""
		for _, v := range st.ClusterVolumes {
			if v.State != client.StateHealthy || len(v.Roster) != 3 || slices.ContainsFunc(v.InSync, func(id string) bool { return f.gone[id] }) {
				left, example = left+1, fmt.Sprintf("%s is %s on %v: %s", v.Name, v.State, v.InSync, v.Reason)
			}
		}
		troubled := slices.ContainsFunc(st.Servers, func(s client.ServerStatus) bool { return s.Reason != "" && !f.killed[s.Server] })
		switch {
		case left == 0 && st.Servers != nil && !troubled:
			return st
		case time.Since(began) > fleetWait:
			check(fmt.Errorf("%d volumes have not settled after %v: %s", left, fleetWait, example))
		case looks%10 == 0:
			fmt.Fprintf(os.Stderr, "    %d volumes left; %s\n", left, example)
		}
		time.Sleep(fleetLook)
	}
}

// look fetches the cluster's status, checks it, and counts the moves under way.
func (f *fleet) look() (st client.ClusterStatus, moves int) {
	check(f.b.ctx.Err())
	ctx, cancel := context.WithTimeout(f.b.ctx, waitMax)
	defer cancel()
	st, _ = f.servers[0].api.ClusterStatus(ctx, "") // empty while the door starts
	incoming := map[string]int{}
	for _, v := range st.ClusterVolumes {
		voters, alive := 0, 0
		for _, m := range v.Roster {
			if m.Votes {
				if voters++; !f.killed[m.Server] {
					alive++
				}
			}
		}
		if voters > 0 && (2*alive <= voters || len(v.Roster) < 3) {
			check(fmt.Errorf("%s has lost its majority or a member: %+v", v.Name, v.Roster))
		}
		if m := v.Move; m != nil && m.State == client.MoveRunning {
			moves++
			if incoming[m.To]++; incoming[m.To] > fleetMovesEach || moves > fleetMoves {
				check(fmt.Errorf("%d moves are under way, %d of them to %s", moves, incoming[m.To], m.To))
			}
		}
	}
	f.peak = max(f.peak, moves)
	return st, moves
}

// wantNoHealing checks that the loss of a zone starts no move.
func (f *fleet) wantNoHealing() {
	for end := time.Now().Add(2 * fleetHealAfter); time.Now().Before(end); time.Sleep(fleetLook) {
		if _, moves := f.look(); moves > 0 {
			check(fmt.Errorf("%d volumes heal by themselves after the loss of a zone", moves))
		}
	}
}

// startWriters appends blocks to some volumes through the door. finish stops them, and returns the last
// acknowledged block of each volume.
func (f *fleet) startWriters() (finish func() []int) {
	last, errs, longest := make([]int, f.volumes), make([]error, fleetWriters), make([]time.Duration, fleetWriters)
	ctx, stop := context.WithCancel(f.b.ctx)
	var all sync.WaitGroup
	for i := range fleetWriters {
		all.Go(func() {
			errs[i] = catch(func() {
				d := f.open(i, 0, false)
				defer d.Close()
				for n := 1; ctx.Err() == nil && n < fleetVolumeSize/fleetBlockSize; n++ {
					soon, cancel := context.WithTimeout(f.b.ctx, waitMax)
					began := time.Now()
					_, err := d.WithContext(soon).WriteAt(fleetBlock(i, n), int64(n)*fleetBlockSize)
					cancel()
					check(err)
					last[i], longest[i] = n, max(longest[i], time.Since(began))
					time.Sleep(fleetWriteEvery)
				}
			})
		})
	}
	return sync.OnceValue(func() []int {
		stop()
		all.Wait()
		check(errors.Join(errs...))
		f.figure("longest write", slices.Max(longest).Seconds(), "s")
		return last
	})
}

// verifyCopies reads every acknowledged block from every copy.
func (f *fleet) verifyCopies(last []int) {
	time.Sleep(fleetLook) // a copy applies a write shortly after its acknowledgement
	st, blocks, got := f.settle(), 0, make([]byte, fleetBlockSize)
	for i := range f.volumes {
		for _, id := range st.ClusterVolume(fleetVolume(i)).InSync {
			d := f.open(i, slices.IndexFunc(f.servers, func(s *server) bool { return s.id == id }), true)
			for n := range last[i] + 1 {
				must(d.ReadAt(got, int64(n)*fleetBlockSize))
				if blocks++; !bytes.Equal(got, fleetBlock(i, n)) {
					check(fmt.Errorf("%s on %s has lost block %d", fleetVolume(i), id, n))
				}
			}
			check(d.Close())
		}
	}
	f.figure("blocks verified in the copies", float64(blocks), "")
}
