package journal

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// dataDiskOptions are those of a journal on one of a server's data disks.
func dataDiskOptions(fs vfs.FS, dir string) Options {
	return Options{Dir: dir, FS: fs, MemTableBytes: 64 << 10, LargeBytes: 1500, ReserveBytes: -1, Abandonable: true, Pool: NewPool(2)}
}

// useAllFiles appends small, large and packed records, and reads old ones. It returns the last acknowledged record.
func useAllFiles(l *Log, rounds int) (acked record.Seq, err error) {
	for i := range rounds {
		if err := await(l.Write(Batch{Records: chain(l.v, l.Last(), 20, 1000+i%2*1000), Pack: i >= rounds-2})); err != nil {
			return acked, err
		}
		acked = l.Last().Seq
		if _, err := l.Get(acked / 2); err != nil {
			return acked, err
		}
	}
	return acked, nil
}

func checkNothingOpenIn(t *testing.T, dir string) {
	t.Helper()
	fds, err := filepath.Glob("/proc/self/fd/*")
	noError(t, err)
	for _, fd := range fds {
		if path, _ := os.Readlink(fd); strings.HasPrefix(path, dir) {
			t.Errorf("%s is still open", path)
		}
	}
}

func TestDiskThatHangsAtAnyCallCanBeAbandoned(t *testing.T) {
	for at := int64(1); abandonAt(t, at); at += 3 {
	}
}

// abandonAt makes the disk hang from its at-th call on, and reports whether the load had that many.
func abandonAt(t *testing.T, at int64) bool {
	var armed atomic.Bool
	var calls atomic.Int64
	hangs, answers := make(chan struct{}), make(chan struct{})
	answer := sync.OnceFunc(func() { close(answers) })
	defer answer()
	o := dataDiskOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
		if !armed.Load() {
			return nil
		}
		n := calls.Add(1)
		if n == at {
			close(hangs)
		}
		if n >= at {
			<-answers
		}
		return nil
	})), "j")
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	armed.Store(true)
	var acked record.Seq
	done := make(chan error, 1)
	go func() {
		var err error
		if acked, err = useAllFiles(l, 8); err == nil {
			err = j.Close()
		}
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil || at < 100 {
			t.Fatalf("the load ended before call %d: %v", at, err)
		}
		return false
	case <-hangs:
	}
	healthy := o
	healthy.FS = vfs.NewMem()
	other := mustOpen(t, healthy)
	_, err := useAllFiles(mustLog(t, other, vol1), 8)
	noError(t, errors.Join(err, other.Close()))

	j.Abandon(errors.New("the disk hangs"))
	err = <-done
	if _, corrupt := errors.AsType[*CorruptError](err); corrupt || err != nil && !errors.Is(err, ErrFailed) && !errors.Is(err, ErrClosed) {
		t.Fatalf("call %d: %v, want ErrFailed or ErrClosed", at, err)
	}
	if !isDone(j.Failed()) || isDone(j.Released()) {
		t.Fatalf("call %d: the journal must be failed, and not yet released", at)
	}
	answer()
	<-j.Released()
	j = mustOpen(t, o)
	l = mustLog(t, j, vol1)
	if got := contentsOf(t, l); l.Last().Seq < acked {
		t.Fatalf("call %d: the log has %v, and %d was acknowledged", at, got, acked)
	}
	mustClose(t, j)
	return true
}

func TestFailedJournalReleasesItsDiskAndOpensAgain(t *testing.T) {
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		var broken atomic.Bool
		o := dataDiskOptions(errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(errorfs.Op) error {
			if broken.Load() {
				return cause
			}
			return nil
		})), t.TempDir())
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		_, err := useAllFiles(l, 10)
		noError(t, err)
		broken.Store(true)
		if err := await(l.Write(Batch{})); !errors.Is(err, ErrFailed) || !errors.Is(j.Close(), cause) {
			t.Fatalf("write: %v, want ErrFailed, and Close must name the cause", err)
		}
		<-j.Released()
		checkNothingOpenIn(t, o.Dir)
		broken.Store(false)
		if again := mustLog(t, mustOpen(t, o), vol1); again.Last() != l.Last() {
			t.Errorf("the log has %v, want it to end at %s", contentsOf(t, again), l.Last())
		}
	}
}

func TestFatalCommitErrorEndsOnlyTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := dataDiskOptions(vfs.NewMem(), "j")
		j := mustOpen(t, o)
		func() {
			defer func() { _ = recover() }() // as commitBatch does
			j.logger.Fatalf("pebble: fatal commit error: %v", syscall.EIO)
		}()
		if _, fatal := errors.AsType[*FatalError](j.Close()); !fatal {
			t.Fatalf("the journal's error is %v, want a FatalError", j.Err())
		}
		mustWrite(t, mustLog(t, mustOpen(t, o), vol1), Batch{})
		noError(t, errors.Join(dbOf(j).Close(), j.lock.Close())) // ends pebble's goroutines
	})
}

func TestLoanDelaysTheRelease(t *testing.T) {
	j := mustOpen(t, dataDiskOptions(nil, t.TempDir()))
	l := mustLog(t, j, vol1)
	recs := chain(vol1, record.Pos{}, 1, 4096)
	mustWrite(t, l, Batch{Records: recs, Lend: true})
	loan := l.Lend(recs[0])
	mustClose(t, j)
	if _, err := loan.File.ReadAt(make([]byte, 4096), loan.Off); err != nil || isDone(j.Released()) {
		t.Errorf("the disk was released under a loan: %v", err)
	}
	loan.Close()
	<-j.Released()
	checkNothingOpenIn(t, j.o.Dir)
}
