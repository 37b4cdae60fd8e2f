package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// This file holds the checks of the fleet run. They sample each volume's roster (membership) and the moves of copies
// every fleetPollEvery; only the simulators check every step. A failed check is recorded, and the run continues.

// blockOf returns the test data for a block of a volume. No two blocks have the same data.
func blockOf(volume, block int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%8d%8d", volume, block), blockSize/16)
}

func (c conn) verify(volume, block int) {
	if !bytes.Equal(c.read(block), blockOf(volume, block)) {
		failf("%s at %s has lost block %d", volumeName(volume), c.Conn.RemoteAddr(), block)
	}
}

// settle waits until every volume is healthy on three servers that are neither killed nor drained, and until the
// drained servers hold no volumes. It returns the last status.
func (f *fleet) settle() client.ClusterStatus {
	gone := func(id string) bool { return f.byID[id].killed || f.drained[id] }
	for began, looks := time.Now(), 1; ; looks++ {
		st := f.pollStatus()
		left := max(0, f.volumes-len(st.ClusterVolumes))
		example := "some are not listed"
		for _, v := range st.ClusterVolumes {
			if v.State != client.StateHealthy || len(v.Roster) != 3 || slices.ContainsFunc(v.InSync, gone) {
				left++
				example = fmt.Sprintf("%s is %s on %v: %s", v.Name, v.State, v.InSync, v.Reason)
			}
		}
		for _, s := range st.Servers {
			if !f.byID[s.Server].killed && (s.Reason != "" || f.drained[s.Server] && s.Volumes > 0) {
				left++
				example = fmt.Sprintf("%s has %d volumes: %.200s", s.Server, s.Volumes, s.Reason)
			}
		}
		switch {
		case left == 0 && st.Servers != nil:
			return st
		case time.Since(began) > fleetWait:
			failf("%d volumes and servers have not settled after %v: %s", left, fleetWait, example)
		case looks%8 == 0:
			fmt.Fprintf(os.Stderr, "    %d left; %s\n", left, example)
		}
		time.Sleep(fleetPollEvery)
	}
}

// pollStatus fetches the cluster's status, and checks that every volume still has three members and a live majority, and that
// the moves stay within their limits.
func (f *fleet) pollStatus() client.ClusterStatus {
	check(f.ctx.Err())
	for _, s := range f.servers {
		if !s.killed {
			s.proc.checkRunning()
		}
	}
	st, _ := f.door.api.ClusterStatus(f.requestContext(), "") // an error leaves st empty, as happens while the door starts
	for _, v := range st.ClusterVolumes {
		voters := 0
		alive := 0
		for _, m := range v.Roster {
			if m.Votes {
				voters++
				if !f.byID[m.Server].killed {
					alive++
				}
			}
		}
		if voters > 0 && (2*alive <= voters || len(v.Roster) < 3) {
			f.problem(fmt.Errorf("%s has lost its majority or a member: %+v", v.Name, v.Roster))
		}
	}
	if slices.ContainsFunc(st.ClusterVolumes, moving) {
		f.checkMoves(&st)
	}
	return st
}

// checkMoves checks that no more copies are moving at once than the configuration allows. The status st comes from a
// poll of many servers, which is not atomic. So a move counts only if a second poll still shows it.
func (f *fleet) checkMoves(st *client.ClusterStatus) {
	again, _ := f.door.api.CopyMoves(f.requestContext(), "")
	moves := 0
	incoming := map[string]int{}
	for _, m := range again.Moves {
		if v := st.ClusterVolume(m.Volume); v == nil || !moving(*v) || m.State != client.MoveRunning || m.To != v.Move.To {
			continue
		}
		moves++
		incoming[m.To]++
		if incoming[m.To] > fleetMovesEach {
			f.problem(fmt.Errorf("%d moves to %s are under way", incoming[m.To], m.To))
		}
	}
	f.mostMoves = max(f.mostMoves, moves)
	if moves > fleetMoves {
		f.problem(fmt.Errorf("%d moves are under way", moves))
	}
}

func moving(v client.ClusterVolume) bool { return v.Move != nil && v.Move.State == client.MoveRunning }

// wantNoHealing checks that the cluster starts no replacement of copies when all servers of a zone are lost.
func (f *fleet) wantNoHealing() {
	time.Sleep(fleetHealAfter + 2*fleetPollEvery)
	for _, v := range f.pollStatus().ClusterVolumes {
		if moving(v) {
			f.problem(fmt.Errorf("%s heals by itself after the loss of a zone", v.Name))
		}
	}
}

// startWriters starts one client for each server in doomed, the servers that will be killed or drained. The client
// connects through the door to a volume of that server, preferably one of which the server is the master. It appends
// blocks and reads earlier blocks back. finish stops the clients, and returns the last acknowledged block of every
// volume.
func (f *fleet) startWriters(doomed cluster) (finish func() []int) {
	st := f.settle()
	last := make([]int, f.volumes)
	var volumes []int
	for _, s := range doomed {
		best := -1
		for i := range f.volumes {
			if v := st.ClusterVolume(volumeName(i)); !slices.Contains(volumes, i) && slices.Contains(v.InSync, s.id) && (best < 0 || v.Master == s.id) {
				best = i
			}
		}
		volumes = append(volumes, best)
	}
	longest := make([]float64, len(volumes))
	ctx, stop := context.WithCancel(f.ctx)
	var all sync.WaitGroup
	for k, i := range volumes {
		c := f.door.open(volumeName(i) + "?client=bench")
		appendBlock := func() {
			c.write(last[i]+1, blockOf(i, last[i]+1))
			last[i]++
			c.verify(i, rand.IntN(last[i]+1))
		}
		appendBlock() // the client is attached before the first fault
		all.Go(func() {
			defer c.Conn.Close()
			var err error
			for ; err == nil && ctx.Err() == nil && last[i]+1 < fleetVolumeSize/blockSize; time.Sleep(time.Second) {
				longest[k] = max(longest[k], timed(func() { err = catch(appendBlock) }))
			}
			f.problem(err)
		})
	}
	return sync.OnceValue(func() []int {
		stop()
		all.Wait()
		f.record(fmt.Sprintf("longest pause of %d clients at the door", len(volumes)), figures{"s": slices.Max(longest)})
		return last
	})
}

// verifyCopies reads every acknowledged block from every copy.
func (f *fleet) verifyCopies(last []int) {
	time.Sleep(fleetPollEvery) // a copy applies a write shortly after its acknowledgement
	st := f.settle()
	blocks := new(atomic.Int64)
	f.each(f.volumes, func(i int) {
		for _, id := range st.ClusterVolume(volumeName(i)).InSync {
			f.problem(catch(func() {
				c := f.byID[id].open(volumeName(i) + "?stale=ok") // with stale=ok, the server answers from its own copy
				defer c.Conn.Close()
				for block := range last[i] + 1 {
					c.verify(i, block)
					blocks.Add(1)
				}
			}))
		}
	})
	f.record("verified in the copies", figures{"blocks": float64(blocks.Load())})
}
