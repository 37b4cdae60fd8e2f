package journal

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

func benchLog(b *testing.B) (*Journal, *Log) {
	b.Helper()
	j, err := Open(Options{Dir: b.TempDir(), ReserveBytes: -1})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		if err := j.Close(); err != nil {
			b.Error(err)
		}
	})
	return j, mustLog(b, j, vol1)
}

// seal makes the next record out of the same payload, without the cost of making
// and compressing it.
func seal(b *testing.B, payload []byte, prev record.Pos) *record.Record {
	raw := record.AllocRaw(record.HeaderSize + len(payload))
	copy(raw[record.HeaderSize:], payload)
	r, err := record.NewStored(0, int64(len(payload)), record.CodecNone, raw[record.HeaderSize:])
	if err != nil {
		b.Fatal(err)
	}
	r.Volume, r.Origin = vol1, epoch.Server
	r.Seal(epoch, prev, 1)
	return r
}

// BenchmarkCommit appends 4 KiB records, one per batch, with a varying number in flight.
func BenchmarkCommit(b *testing.B) {
	payload := one(vol1, record.Pos{}, 4096, 1).StoredPayload()
	for _, depth := range []int{1, 8, 32, 128} {
		b.Run(fmt.Sprintf("depth=%d", depth), func(b *testing.B) {
			_, l := benchLog(b)
			pending := make(chan *Pending, depth-1)
			done := make(chan error, 1)
			go func() {
				var err error
				for p := range pending {
					if e := p.Wait(); err == nil {
						err = e
					}
				}
				done <- err
			}()
			b.SetBytes(int64(len(payload)))
			b.ReportAllocs()
			for b.Loop() {
				r := seal(b, payload, l.Last())
				p, err := l.Write(Batch{Records: []*record.Record{r}})
				if err != nil {
					b.Fatal(err)
				}
				if depth == 1 {
					err = p.Wait()
				} else {
					pending <- p
				}
				if err != nil {
					b.Fatal(err)
				}
				r.Free()
			}
			close(pending)
			if err := <-done; err != nil {
				b.Fatal(err)
			}
		})
	}
}

// BenchmarkWriteTrim streams batches of 32 records and trims those older than
// keep bytes, as a healthy volume does, and counts the bytes that reach the disk per byte of records.
func BenchmarkWriteTrim(b *testing.B) {
	for _, size := range []int{4 << 10, 1 << 20} {
		for _, keep := range []int64{4 << 20, 256 << 20} {
			b.Run(fmt.Sprintf("record=%d/keep=%dMiB", size, keep>>20), func(b *testing.B) {
				j, l := benchLog(b)
				payload := one(vol1, record.Pos{}, size, 1).StoredPayload()
				perBatch := max(1, 128<<10/size)
				written := int64(0)
				b.SetBytes(int64(perBatch * size))
				b.ReportAllocs()
				for b.Loop() {
					recs := make([]*record.Record, perBatch)
					prev := l.Last()
					for i := range recs {
						recs[i] = seal(b, payload, prev)
						prev = recs[i].Pos()
						written += int64(len(recs[i].Raw))
					}
					p, err := l.Write(Batch{Records: recs})
					if err == nil {
						err = p.Wait()
					}
					for _, r := range recs {
						r.Free()
					}
					if err == nil && l.Bytes() > keep {
						var upto record.Seq
						upto, err = l.TrimPoint(keep)
						if err == nil {
							err = l.Trim(upto)
						}
					}
					if err != nil {
						b.Fatal(err)
					}
				}
				m := dbOf(j).Metrics()
				disk := m.WAL.BytesWritten
				for _, lv := range m.Levels {
					disk += lv.TableBytesFlushed + lv.TableBytesCompacted
				}
				if testing.Verbose() {
					b.Log(m)
				}
				b.ReportMetric(float64(disk)/float64(written), "disk-B/B")
				b.ReportMetric(float64(j.DiskBytes())/(1<<20), "disk-MiB")
				b.ReportMetric(float64(m.Compact.Count), "compactions")
			})
		}
	}
}

// BenchmarkLargeRecords writes records one after the other, with four in flight, and trims all
// but the last 64 MiB: in payload files, and through pebble. From largeBytes on, a payload file is cheaper.
func BenchmarkLargeRecords(b *testing.B) {
	for _, size := range []int{32 << 10, 64 << 10, 128 << 10, 512 << 10, 1 << 20} {
		for _, least := range []int64{1, -1} {
			b.Run(fmt.Sprintf("record=%dKiB/files=%t", size>>10, least > 0), func(b *testing.B) {
				j, err := Open(Options{Dir: b.TempDir(), ReserveBytes: -1, LargeBytes: least})
				if err != nil {
					b.Fatal(err)
				}
				defer j.Close()
				l := mustLog(b, j, vol1)
				payload := one(vol1, record.Pos{}, size, 1).StoredPayload()
				var pending []*Pending
				wait := func() {
					if err := pending[0].Wait(); err != nil {
						b.Fatal(err)
					}
					pending = pending[1:]
				}
				b.SetBytes(int64(size))
				before := cpuTime(b)
				for b.Loop() {
					r := seal(b, payload, l.Last())
					p, err := l.Write(Batch{Records: []*record.Record{r}})
					r.Free()
					if pending = append(pending, p); err == nil && r.Seq%64 == 0 && l.Bytes() > 96<<20 {
						var upto record.Seq
						if upto, err = l.TrimPoint(64 << 20); err == nil {
							err = l.Trim(upto)
						}
					}
					if err != nil {
						b.Fatal(err)
					}
					if len(pending) == 4 {
						wait()
					}
				}
				for len(pending) > 0 {
					wait()
				}
				b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/1000/(float64(b.N)*float64(size)/(1<<20)), "cpu-ms/MiB")
			})
		}
	}
}

// cpuTime returns the CPU time of this process, including the kernel's work for it.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func BenchmarkRead(b *testing.B) {
	o := Options{Dir: "j", FS: vfs.NewMem(), ReserveBytes: -1}
	j := mustOpen(b, o)
	l := mustLog(b, j, vol1)
	mustWrite(b, l, Batch{Records: chain(vol1, record.Pos{}, 10_000, 4096)})
	b.Run("get", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(4096)
		for i := 0; b.Loop(); i++ {
			r, err := l.Get(record.Seq(1 + i*7919%10_000))
			if err != nil {
				b.Fatal(err)
			}
			r.Free()
		}
	})
	b.Run("read-256", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(256 * 4096)
		for i := 0; b.Loop(); i++ {
			from := record.Seq(1 + i*256%9000)
			if _, err := l.Read(from, from+255, 64<<20, func(r *record.Record) error { r.Free(); return nil }); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkLookUp reads records at random that were written long ago, as a reader of a snapshot does.
func BenchmarkLookUp(b *testing.B) {
	const records = 80_000
	j, l := benchLog(b)
	payload := one(vol1, record.Pos{}, 4096, 1).StoredPayload()
	for l.Last().Seq < records {
		recs := make([]*record.Record, 1000)
		prev := l.Last()
		for i := range recs {
			recs[i] = seal(b, payload, prev)
			prev = recs[i].Pos()
		}
		mustWrite(b, l, Batch{Records: recs})
		for _, r := range recs {
			r.Free()
		}
	}
	if err := dbOf(j).Flush(); err != nil {
		b.Fatal(err)
	}
	rnd := rand.New(rand.NewPCG(1, 1))
	began, before := cpuTime(b), dbOf(j).Metrics().BlockCache
	for b.Loop() {
		r, err := l.Get(record.Seq(1 + rnd.IntN(records)))
		if err != nil {
			b.Fatal(err)
		}
		r.Free()
	}
	b.ReportMetric(float64((cpuTime(b)-began).Microseconds())/float64(b.N), "cpu-µs")
	b.ReportMetric(float64(dbOf(j).Metrics().BlockCache.Misses-before.Misses)/float64(b.N), "blocks")
}
