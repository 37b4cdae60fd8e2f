package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// A floor is the rate of bare I/O on this machine, without a server. The floors bound the targets.

const (
	floorTime = time.Second
	mib       = 1 << 20
	logMiB    = 64 // a bare log is rewritten in a circle, so that it never grows
	imageMiB  = 128
	syncMiB   = 64 // written to a bare image between two fdatasyncs
)

var floorData = bytes.Repeat([]byte{7}, mib)

func syncsFigure(n int) string  { return fmt.Sprintf("floor: 4 KiB and fdatasync, %d at once", n) }
func copiesFigure(n int) string { return fmt.Sprintf("floor: 1 MiB durable, %d at once", n) }

func (b *bench) floors() {
	dir := subdir(b.dir)
	defer os.RemoveAll(dir)
	b.floor("floor: loopback TCP", "MB/s", "1 MiB writes, one connection, 1 GiB", copyTCP)
	b.floor("floor: disk", "MB/s", "1 MiB writes of the content to a new file, then fsync", func() float64 { return copyFile(b.content, dir+"/copy") })
	var logs, images []*os.File
	for i := range 3 {
		logs, images = append(logs, writtenFile(dir, logMiB)), append(images, writtenFile(dir, imageMiB))
		defer logs[i].Close()
		defer images[i].Close()
	}
	for _, n := range []int{1, 3} {
		b.floor(syncsFigure(n), "IOPS", "a block to each log, and the next when all are durable", func() float64 { return lockstep(logs[:n]) })
		b.floor(copiesFigure(n), "MB/s", "half of it to a log, fdatasync, then to the image; each copy by itself", func() float64 { return stream(logs[:n], images) })
	}
}

// floor records the best of three runs, because a disturbed floor would flatter the servers.
func (b *bench) floor(name, unit, note string, rate func() float64) {
	check(b.ctx.Err())
	b.res.special(name, max(rate(), rate(), rate()), unit, note+"; the best of three times")
}

func mbPerSecond(bytes int64, began time.Time) float64 {
	return float64(bytes) / 1e6 / time.Since(began).Seconds()
}

// userCopy copies through a buffer, as a server must. The wrappers keep io from letting the kernel copy.
func userCopy(dst io.Writer, src io.Reader) int64 {
	return must(io.CopyBuffer(struct{ io.Writer }{dst}, struct{ io.Reader }{src}, make([]byte, mib)))
}

func copyTCP() float64 {
	ln := listen()
	defer ln.Close()
	out, in := must(net.Dial("tcp", ln.Addr().String())), must(ln.Accept())
	defer in.Close()
	began := time.Now()
	wait := parallel(1, func(int) {
		defer out.Close()
		for range 1024 {
			must(out.Write(floorData))
		}
	})
	n := userCopy(io.Discard, in)
	check(wait())
	return mbPerSecond(n, began)
}

func copyFile(from, to string) float64 {
	src, dst := must(os.Open(from)), must(os.Create(to))
	defer src.Close()
	defer dst.Close()
	defer os.Remove(to)
	began := time.Now()
	n := userCopy(dst, src)
	check(dst.Sync())
	return mbPerSecond(n, began)
}

func writtenFile(dir string, sizeMiB int) *os.File {
	f := must(os.CreateTemp(dir, ""))
	for range sizeMiB {
		must(f.Write(floorData))
	}
	check(f.Sync())
	return f
}

// appendLog writes entry k of n bytes and makes it durable.
func appendLog(log *os.File, k, n int64) {
	must(log.WriteAt(floorData[:n], k*n%(logMiB*mib)))
	check(unix.Fdatasync(int(log.Fd())))
}

// lockstep returns how often a second 4 KiB can be made durable in all logs.
func lockstep(logs []*os.File) float64 {
	k, began := int64(0), time.Now()
	for ; time.Since(began) < floorTime; k++ {
		check(parallel(len(logs), func(i int) { appendLog(logs[i], k, 4096) })())
	}
	return float64(k) / time.Since(began).Seconds()
}

// stream returns the mean MB/s of copies that write like servers but never wait for each other.
func stream(logs, images []*os.File) float64 {
	var written atomic.Int64
	began := time.Now()
	wait := parallel(len(logs), func(i int) {
		for k := int64(0); time.Since(began) < floorTime; k++ {
			appendLog(logs[i], k, mib/2)
			must(images[i].WriteAt(floorData, k%imageMiB*mib))
			if k%syncMiB == syncMiB-1 {
				check(unix.Fdatasync(int(images[i].Fd())))
			}
			written.Add(mib)
		}
	})
	check(wait())
	return mbPerSecond(written.Load(), began) / float64(len(logs))
}

// parallel starts f(0) to f(n-1) in goroutines. wait returns the first error that aborted one.
func parallel(n int, f func(int)) (wait func() error) {
	var g errgroup.Group
	for i := range n {
		g.Go(func() error { return catch(func() { f(i) }) })
	}
	return g.Wait
}
