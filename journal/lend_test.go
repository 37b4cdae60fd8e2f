package journal

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// checkLoan verifies that a loan holds the payload of r.
func checkLoan(t *testing.T, loan *Loan, r *record.Record) {
	t.Helper()
	if loan == nil {
		t.Fatalf("record %d is not lent", r.Seq)
	}
	got := make([]byte, r.Length)
	if _, err := loan.File.ReadAt(got, loan.Off); err != nil || loan.Off%payloadBlock != 0 || !bytes.Equal(got, r.StoredPayload()) {
		t.Errorf("record %d is not at %d of its file: %v", r.Seq, loan.Off, err)
	}
}

func TestOnlyPlainPayloadsOfWholeBlocksAreLent(t *testing.T) {
	j := mustOpen(t, largeOptions(t, vfs.NewMem()))
	l := mustLog(t, j, vol1)
	noise := func(n int) []byte { return bytes.Clone(one(vol1, l.Last(), n, 1).StoredPayload()) }
	var all []*record.Record
	for _, c := range []struct {
		name       string
		r          *record.Record
		lend, lent bool
	}{
		{"whole blocks", record.NewWrite(4096, noise(8192)), true, true},
		{"not asked for", record.NewWrite(4096, noise(8192)), false, false},
		{"odd offset", record.NewWrite(512, noise(8192)), true, false},
		{"odd length", record.NewWrite(0, noise(8192+512)), true, false},
		{"compressed", record.NewWrite(0, append(noise(4096), make([]byte, 4096)...)), true, false},
		{"as large as a file", record.NewWrite(0, noise(64<<10)), true, true},
		{"larger than a file", record.NewWrite(0, noise(68<<10)), true, false},
		{"zeroes", record.NewZero(0, 8192), true, false},
	} {
		c.r.Volume = vol1
		c.r.Seal(epoch, l.Last(), 1)
		mustWrite(t, l, Batch{Records: []*record.Record{c.r}, Lend: c.lend})
		all = append(all, c.r)
		loan := l.Lend(c.r)
		if (loan != nil) != c.lent {
			t.Errorf("%s: lent is %t", c.name, loan != nil)
		} else if c.lent {
			checkLoan(t, loan, c.r)
			loan.Close()
		}
	}
	checkHolds(t, l, record.Pos{}, all)
}

func TestOnlyTheSameDurableRecordIsLent(t *testing.T) {
	o := largeOptions(t, vfs.NewMem())
	o.Logger = nil
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	recs := chain(vol1, record.Pos{}, 3, 8192)
	p, err := l.Write(Batch{Records: recs, Lend: true})
	if err != nil {
		t.Fatal(err)
	}
	if l.Lend(recs[0]) != nil {
		t.Error("a payload is lent before its sync")
	}
	if err := p.Wait(); err != nil {
		t.Fatal(err)
	}
	other := chainOf(vol1, recs[1].Pos(), 1, 8192, 2)
	mustWrite(t, l, Batch{Cut: &Cut{After: recs[1].Pos()}, Records: other, Lend: true})
	if l.Lend(recs[2]) != nil {
		t.Error("a record that was cut gets the payload of its successor")
	}
	loan := l.Lend(other[0])
	checkLoan(t, loan, other[0])
	loan.Close()
	mustClose(t, j)

	j = mustOpen(t, o)
	l = mustLog(t, j, vol1)
	if l.Lend(recs[0]) != nil {
		t.Error("the payload of an earlier process is lent")
	}
	last := chain(vol1, l.Last(), 1, 8192)
	mustWrite(t, l, Batch{Records: last, Lend: true})
	j.fs.(*failStop).fail(errors.New("a sync failed"))
	if l.Lend(last[0]) != nil {
		t.Error("a failed journal lends")
	}
}

// Overwriting a lent payload would change an image that is just reflinking it, and otherwise cost a copy.
func TestLentPayloadIsNeverOverwritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		o := largeOptions(t, mem)
		o.MemTableBytes = trimBytes
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		loans := map[*record.Record]*Loan{}
		for range 30 {
			recs := chain(vol1, l.Last(), 8, 96<<10)
			mustWrite(t, l, Batch{Records: recs, Lend: true})
			loans[recs[0]] = l.Lend(recs[0])
			if err := l.Trim(recs[7].Seq); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if names := payloadFiles(t, mem); len(names) > 3+payloadSpares {
			t.Errorf("files of trimmed records are left: %v", names)
		}
		for r, loan := range loans {
			checkLoan(t, loan, r)
			loan.Close()
		}
		mustClose(t, j)
	})
}

// A file may be freed and filled again between reading a record's place and opening the file.
func TestReusedFileDoesNotLendItsOldRecords(t *testing.T) {
	j := mustOpen(t, largeOptions(t, vfs.NewMem()))
	l := mustLog(t, j, vol1)
	begin := record.Pos{Seq: 10, Sum: 1}
	mustWrite(t, l, Batch{Reset: &begin, Records: chain(vol1, begin, 2, 8192), Lend: true})
	p, segment := &j.payloads, l.state.segmentOf(11)
	if p.share(1, vol1, segment, 10) || p.share(1, vol1, segment-1, 11) || p.share(1, vol2, segment, 11) || p.share(2, vol1, segment, 11) {
		t.Error("the file is shared for a record that it does not hold")
	}
	if !p.share(1, vol1, segment, 11) {
		t.Error("the file is not shared for its first record")
	}
}

// A bare payload has no header in its file, so its sum alone must reveal a tear or damage.
func TestBarePayloadIsVerified(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := largeOptions(t, mem)
	o.Logger = nil
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	recs := chain(vol1, record.Pos{}, 4, 8192)
	mustWrite(t, l, Batch{Records: recs[:2], Lend: true})
	p, err := l.Write(Batch{Records: recs[2:], Lend: true})
	if err == nil {
		err = p.b.SyncWait() // of pebble's log only
	}
	if err != nil {
		t.Fatal(err)
	}
	o.FS = mem.CrashClone(vfs.CrashCloneCfg{RNG: rand.New(rand.NewPCG(1, 1))})
	l = mustLog(t, mustOpen(t, o), vol1)
	checkHolds(t, l, record.Pos{}, recs[:2])

	spoilPayload(t, o.FS, l, 1)
	if _, err := l.Get(1); !errors.Is(err, record.ErrCorrupt) {
		t.Errorf("a flipped bit: %v", err)
	}
	if err := l.Replace(recs[0]); err != nil {
		t.Fatal(err)
	}
	checkHolds(t, l, record.Pos{}, recs[:2])
}

func TestBarePayloadLayoutIsStable(t *testing.T) {
	mem := vfs.NewMem()
	o := largeOptions(t, mem)
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	for _, text := range []string{"one: a bare payload", "two: it fills whole blocks"} {
		r, err := record.NewStored(4096, payloadBlock, record.CodecNone, append([]byte(text), make([]byte, payloadBlock-len(text))...))
		if err != nil {
			t.Fatal(err)
		}
		r.Volume = vol1
		r.Seal(epoch, l.Last(), 1_700_000_000_000_000_000)
		mustWrite(t, l, Batch{Records: []*record.Record{r}, Lend: true})
	}
	got := dump(t, j)
	b, err := mem.UnsafeGetFileDataBuffer("journal/payload.000001")
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		got += fmt.Sprintf("payload.000001 block %d\n%x\n", i, bytes.TrimRight(b[i*payloadBlock:][:payloadBlock], "\x00"))
	}
	compareGolden(t, "testdata/layout-3.txt", got)

	mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 1, 5000)})
	if got := formatOf(t, j); got != formatName3 {
		t.Errorf("after a record of the second format: %q", got)
	}
	if err := l.Trim(l.Last().Seq); err != nil {
		t.Fatal(err)
	}
	mustClose(t, j)
	if got := formatOf(t, mustOpen(t, o)); got != formatName3 {
		t.Errorf("with nothing kept: %q", got)
	}
}
