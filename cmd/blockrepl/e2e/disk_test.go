package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// diskWriters write to blocks of their own each.
const (
	diskWriters = 8
	diskBlocks  = 64 // of each writer
	diskVolume  = "disk1"
)

// A program creates, writes, reads and removes a volume using only package client. It sees no error when a
// master hangs, is killed, or returns with stale writes.
func TestProgramUsesAVolumeWhileItsMastersFail(t *testing.T) {
	c := startCluster(t, setup{size: "1MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	commands := client.New(client.Addr(c.server("b").admin))
	defer commands.Close()
	if _, err := commands.Create(ctx, diskVolume, client.CreateRequest{SizeBytes: 16 << 20, Servers: []string{"a", "b", "c"}}); err != nil {
		t.Fatal(err)
	}
	var doors []client.Addr
	for _, s := range c.servers {
		doors = append(doors, client.Addr(s.nbd))
	}
	disk, err := (&client.Opener{Silence: 2 * time.Second}).Open(ctx, diskVolume, doors...)
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	disk = disk.WithContext(ctx)

	rng := newRand(t)
	var writes, slowest atomic.Int64
	var all sync.WaitGroup
	stop := make(chan struct{})
	defer all.Wait()
	finish := sync.OnceFunc(func() { close(stop) })
	defer finish()
	for w := range diskWriters {
		p := &diskProgram{disk: disk, rng: rand.New(rand.NewPCG(rng.Uint64(), 0)), base: int64(w) * diskBlocks}
		all.Go(func() {
			for {
				select {
				case <-stop:
					for block := range diskBlocks {
						if err := p.read(block); err != nil {
							t.Error(err)
						}
					}
					return
				default:
				}
				began := time.Now()
				if err := p.step(); err != nil {
					t.Error(err)
					return
				}
				slowest.Store(max(slowest.Load(), int64(time.Since(began))))
				writes.Add(1)
			}
		})
	}
	more := func(n int64) {
		t.Helper()
		from := writes.Load()
		c.await(time.Minute, "the program continues writing", func() (bool, string) {
			return t.Failed() || writes.Load() >= from+n, fmt.Sprintf("%d writes more", writes.Load()-from)
		})
	}
	more(200)
	for _, how := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL, syscall.SIGSTOP} {
		m := c.leads(diskVolume)
		slowest.Store(0)
		if how == syscall.SIGKILL {
			m.kill()
		} else {
			m.signal(how)
		}
		more(500)
		t.Logf("%v of master %s: the longest write took %v", how, m.id, time.Duration(slowest.Load()).Round(time.Millisecond))
		if how == syscall.SIGKILL {
			m.start()
		} else {
			m.signal(syscall.SIGCONT)
		}
		more(200) // its stale writes would show up now
		c.await(soon, "all servers are in sync again", func() (bool, string) {
			v, err := c.leads(diskVolume).volumeNamed(diskVolume)
			return err == nil && v.State == client.StateHealthy, fmt.Sprint(v, err)
		})
	}
	// Without a majority a call ends with its context, and the others when there is one again.
	away := c.others(c.leads(diskVolume))
	for _, s := range away {
		s.kill()
	}
	brief, cancelBrief := context.WithTimeout(ctx, time.Second)
	defer cancelBrief()
	if _, err := disk.WithContext(brief).WriteAt([]byte("x"), diskWriters*diskBlocks*blockBytes); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a write without a majority: %v", err)
	}
	for _, s := range away {
		s.start()
	}
	more(200)

	finish()
	all.Wait()
	if err := disk.Close(); err != nil {
		t.Error(err)
	}
	c.awaitHealthy()
	if _, err := commands.Remove(ctx, diskVolume, client.RemoveRequest{}); err != nil {
		t.Error(err)
	}
	list, err := commands.Volumes(ctx)
	if err != nil || slices.ContainsFunc(list.Volumes, func(v client.VolumeLine) bool { return v.Name == diskVolume }) {
		t.Errorf("after its removal the volumes are %v, %v", list.Volumes, err)
	}
	c.finish()
}

// leads waits for a server that leads the volume.
func (c *cluster) leads(volume string) (m *server) {
	c.t.Helper()
	c.await(soon, "a master of "+volume, func() (bool, string) {
		for _, s := range c.servers {
			if v, err := s.volumeNamed(volume); err == nil && v.Role == "master" && v.State != client.StateSuspended {
				m = s
				return true, ""
			}
		}
		return false, "no server leads it"
	})
	return m
}

// diskProgram writes numbered blocks, and expects to read the last number.
type diskProgram struct {
	disk *client.Disk
	rng  *rand.Rand
	base int64 // its first block
	last [diskBlocks]uint64
}

func (p *diskProgram) step() error {
	block := p.rng.IntN(diskBlocks)
	if _, err := p.disk.WriteAt(p.content(block, p.last[block]+1), (p.base+int64(block))*blockBytes); err != nil {
		return err
	}
	p.last[block]++
	return p.read(p.rng.IntN(diskBlocks))
}

func (p *diskProgram) read(block int) error {
	got := make([]byte, blockBytes)
	if _, err := p.disk.ReadAt(got, (p.base+int64(block))*blockBytes); err != nil {
		return err
	}
	if want := p.content(block, p.last[block]); !bytes.Equal(got, want) {
		return fmt.Errorf("block %d holds write %d, want %d", p.base+int64(block), binary.LittleEndian.Uint64(got[8:]), p.last[block])
	}
	return nil
}

// content is a block after its nth write; before the first there are zeroes.
func (p *diskProgram) content(block int, n uint64) []byte {
	b := make([]byte, 0, blockBytes)
	for n > 0 && len(b) < blockBytes {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(p.base)+uint64(block)), n)
	}
	return b[:blockBytes]
}
