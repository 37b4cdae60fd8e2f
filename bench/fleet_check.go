package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// The checks of the fleet run. Rosters and moves are sampled every fleetLook; the simulators check every step. A
// broken promise is recorded, and the run goes on.

const (
	fleetLook       = 2 * time.Second
	fleetWriteEvery = time.Second
	fleetBlockSize  = 4096
	problemsMax     = 20
)

func fleetVolume(i int) string { return fmt.Sprint("vol", i) }

func fleetBlock(volume, n int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%8d%8d", volume, n), fleetBlockSize/16)
}

func (f *fleet) problem(err error) {
	if err != nil && len(f.b.res.Problems) < problemsMax {
		f.b.res.Problems = append(f.b.res.Problems, "fleet: "+err.Error())
		fmt.Fprintln(os.Stderr, "    FAILED:", err)
	}
}

// fleetClient is a plain NBD connection, which never reconnects.
type fleetClient struct {
	*nbdtest.Client
	volume int
}

func (f *fleet) open(volume, server int, options string) fleetClient {
	conn := must(net.DialTimeout("tcp", fleetAddr(server, 10809), waitMax))
	check(conn.SetDeadline(time.Now().Add(waitMax)))
	c := must(nbdtest.NewClient(conn, nbdtest.FixedNewstyle))
	check(c.Go(fleetVolume(volume) + "?" + options))
	return fleetClient{c, volume}
}

func (c fleetClient) do(r nbdtest.Request, block int) []byte {
	r.Off = uint64(block) * fleetBlockSize
	check(c.Conn.SetDeadline(time.Now().Add(waitMax)))
	reply, err := c.Do(r)
	if err != nil || reply.Errno != 0 {
		check(fmt.Errorf("block %d of %s: errno %d, %v", block, fleetVolume(c.volume), reply.Errno, err))
	}
	return reply.Data
}

func (c fleetClient) write(block int) {
	r := writeBlock
	r.Data = fleetBlock(c.volume, block)
	c.do(r, block)
}

func (c fleetClient) verify(block int) {
	if !bytes.Equal(c.do(readBlock, block), fleetBlock(c.volume, block)) {
		check(fmt.Errorf("%s at %s has lost block %d", fleetVolume(c.volume), c.Conn.RemoteAddr(), block))
	}
}

// seed writes the first block of a volume.
func (f *fleet) seed(volume, server int) {
	f.insist("first write", func() {
		c := f.open(volume, server, "client=bench")
		defer c.Conn.Close()
		c.write(0)
	})
}

// settle waits until every volume is healthy on three servers that are not gone, and those that were drained hold
// nothing.
func (f *fleet) settle() client.ClusterStatus {
	for began, looks := time.Now(), 1; ; looks++ {
		st := f.look()
		left, example := max(0, f.volumes-len(st.ClusterVolumes)), "some are not listed"
		for _, v := range st.ClusterVolumes {
			if v.State != client.StateHealthy || len(v.Roster) != 3 || slices.ContainsFunc(v.InSync, func(id string) bool { return f.gone[id] }) {
				left, example = left+1, fmt.Sprintf("%s is %s on %v: %s", v.Name, v.State, v.InSync, v.Reason)
			}
		}
		for _, s := range st.Servers {
			if !f.killed[s.Server] && (s.Reason != "" || f.gone[s.Server] && s.Volumes > 0) {
				left, example = left+1, fmt.Sprintf("%s has %d volumes: %.200s", s.Server, s.Volumes, s.Reason)
			}
		}
		switch {
		case left == 0 && st.Servers != nil:
			return st
		case time.Since(began) > fleetWait:
			check(fmt.Errorf("%d volumes and servers have not settled after %v: %s", left, fleetWait, example))
		case looks%8 == 0:
			fmt.Fprintf(os.Stderr, "    %d left; %s\n", left, example)
		}
		time.Sleep(fleetLook)
	}
}

// look fetches the cluster's status and checks it.
func (f *fleet) look() client.ClusterStatus {
	check(f.b.ctx.Err())
	for _, s := range f.servers {
		select {
		case <-s.proc.done:
			if !f.killed[s.id] {
				check(fmt.Errorf("%s has exited: %s", s.id, lastLines(readFile(s.proc.log))))
			}
		default:
		}
	}
	ctx, cancel := context.WithTimeout(f.b.ctx, waitMax)
	defer cancel()
	st, _ := f.servers[0].api.ClusterStatus(ctx, "") // empty while the door starts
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
			f.problem(fmt.Errorf("%s has lost its majority or a member: %+v", v.Name, v.Roster))
		}
	}
	f.checkMoves(ctx, &st)
	return st
}

// checkMoves checks the limits of moves. A survey is no snapshot, so only the moves that a second one confirms
// were certainly under way together.
func (f *fleet) checkMoves(ctx context.Context, st *client.ClusterStatus) {
	if !slices.ContainsFunc(st.ClusterVolumes, moving) {
		return
	}
	again, _ := f.servers[0].api.CopyMoves(ctx, "")
	moves, incoming := 0, map[string]int{}
	for _, m := range again.Moves {
		if v := st.ClusterVolume(m.Volume); v == nil || !moving(*v) || m.State != client.MoveRunning || m.To != v.Move.To {
			continue
		}
		moves++
		if incoming[m.To]++; incoming[m.To] > fleetMovesEach {
			f.problem(fmt.Errorf("%d moves to %s are under way", incoming[m.To], m.To))
		}
	}
	if f.peak = max(f.peak, moves); moves > fleetMoves {
		f.problem(fmt.Errorf("%d moves are under way", moves))
	}
}

func moving(v client.ClusterVolume) bool { return v.Move != nil && v.Move.State == client.MoveRunning }

// wantNoHealing checks that the loss of a zone starts no move.
func (f *fleet) wantNoHealing() {
	time.Sleep(fleetHealAfter + 2*fleetLook)
	held := 0
	for _, v := range f.look().ClusterVolumes {
		if moving(v) {
			f.problem(fmt.Errorf("%s heals by itself after the loss of a zone", v.Name))
		} else if v.Move != nil && v.Move.State == client.MoveBlocked {
			held++
		}
	}
	f.figure("volumes that wait after the loss of a zone", float64(held), "")
}

// startWriters starts a client at the door for one volume of each doomed server, preferably one that it leads.
// Each appends blocks and reads earlier ones back. finish stops them, and returns the last acknowledged block of
// every volume.
func (f *fleet) startWriters(doomed cluster) (finish func() []int) {
	var volumes []int
	st := f.settle()
	for _, s := range doomed {
		best := -1
		for i := range f.volumes {
			if v := st.ClusterVolume(fleetVolume(i)); !slices.Contains(volumes, i) && slices.Contains(v.InSync, s.id) && (best < 0 || v.Master == s.id) {
				best = i
			}
		}
		volumes = append(volumes, best)
	}
	last, errs, longest := make([]int, f.volumes), make([]error, len(volumes)), make([]time.Duration, len(volumes))
	ctx, stop := context.WithCancel(f.b.ctx)
	var all sync.WaitGroup
	for k, i := range volumes {
		c := f.open(i, 0, "client=bench")
		c.write(1)
		last[i] = 1
		all.Go(func() {
			defer c.Conn.Close()
			errs[k] = catch(func() {
				for n := 2; ctx.Err() == nil && n < fleetVolumeSize/fleetBlockSize; n++ {
					began := time.Now()
					c.write(n)
					last[i] = n
					c.verify(rand.IntN(n + 1))
					longest[k] = max(longest[k], time.Since(began))
					time.Sleep(fleetWriteEvery)
				}
			})
		})
	}
	return sync.OnceValue(func() []int {
		stop()
		all.Wait()
		f.problem(errors.Join(errs...))
		f.figure(fmt.Sprintf("longest pause of %d clients at the door", len(volumes)), slices.Max(longest).Seconds(), "s")
		return last
	})
}

// verifyCopies reads every acknowledged block from every copy.
func (f *fleet) verifyCopies(last []int) {
	time.Sleep(fleetLook) // a copy applies a write shortly after its acknowledgement
	st, blocks, errs := f.settle(), 0, make([]error, f.volumes)
	f.each(f.volumes, func(i int) {
		errs[i] = catch(func() {
			for _, id := range st.ClusterVolume(fleetVolume(i)).InSync {
				c := f.open(i, f.index(id), "stale=ok") // answers from that server's own copy
				defer c.Conn.Close()
				for n := range last[i] + 1 {
					c.verify(n)
				}
			}
		})
	})
	for i, err := range errs {
		if f.problem(err); err == nil {
			blocks += (last[i] + 1) * len(st.ClusterVolume(fleetVolume(i)).InSync)
		}
	}
	f.figure("blocks verified in the copies", float64(blocks), "")
}
