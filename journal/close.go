package journal

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Close syncs all writes, ends all goroutines and releases the directory, also if the journal has failed. It waits for
// calls that are under way, but not for their callbacks; later ones get ErrClosed. Abandon ends the wait. Close does
// nothing after another Close or Abandon.
func (j *Journal) Close() error {
	if j.closed.Swap(true) {
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- j.runClose() }()
	var err error
	select {
	case err = <-done:
	case <-j.abandoned:
		err = j.Err()
	}
	if err != nil {
		return fmt.Errorf("close journal %s: %w", j.o.Dir, err)
	}
	return nil
}

// Abandon fails the journal with that cause and closes it in the background. It never waits. No further call reaches
// the disk, so the files stay as a crash would leave them. With Options.Abandonable, the calls that are waiting for the
// disk return ErrFailed or ErrClosed at once.
func (j *Journal) Abandon(cause error) {
	if isDone(j.Released()) {
		return
	}
	j.abandon.Do(func() {
		j.givenUp.Store(true)
		j.stop.fail(cmp.Or(cause, errors.New("it was abandoned"))) // first, so that no interrupted sync counts as done
		closing := j.closed.Swap(true)
		j.gate.shut()
		close(j.abandoned)
		if !closing {
			go func() { _ = j.runClose() }() // Err has the cause, and Released reports the end
		}
	})
}

// Failed returns a channel that is closed once Err returns an error.
func (j *Journal) Failed() <-chan struct{} { return j.failed }

// Released returns a channel that is closed after Close or Abandon, once the disk has answered all calls, every Loan
// has ended, and no descriptor or lock is left. The disk can then be unmounted, or the journal opened again.
func (j *Journal) Released() <-chan struct{} { return j.gate.released }

// runClose closes the database and releases the disk. It gives a failed database closeWait to close, because pebble
// never ends after a fatal error, or while it retries a flush that must read a dead disk.
func (j *Journal) runClose() (err error) {
	done := make(chan error, 1)
	go func() { done <- j.closeLogsAndDB() }()
	select {
	case err = <-done:
	case <-j.failed:
		select {
		case err = <-done:
		case <-time.After(closeWait):
			j.o.Logger.Warn("the database of the failed journal does not close, and may keep its memory until the server restarts", "dir", j.o.Dir)
			j.stop.fail(j.Err())
			err = j.Err()
		}
	}
	return errors.Join(err, j.releaseDisk())
}

func (j *Journal) closeLogsAndDB() error {
	j.users.close()
	j.mu.Lock()
	logs := j.logs
	j.logs = nil
	j.mu.Unlock()

	var errs []error
	if !j.readOnly {
		j.janitor.stop()
		if j.Err() == nil {
			for _, l := range sortedLogs(logs) {
				errs = append(errs, l.persistState(), l.persistFiles())
			}
			j.recycle()
			j.freePacks()
			j.payloads.drop()
			errs = append(errs, j.syncAll())
		}
		j.payloads.close()
	}
	return errors.Join(append(errs, j.closeDB())...)
}

// closeDB closes pebble, unless it has crashed while holding its own locks.
func (j *Journal) closeDB() error {
	defer leavePool(j.o.Pool)
	if j.crashed.Load() {
		return j.Err()
	}
	return errors.Join(dbOf(j).Close(), j.lock.Close(), j.Err())
}

// releaseDisk closes all descriptors, once the disk has answered the running calls.
func (j *Journal) releaseDisk() error {
	err := j.gate.drain()
	if j.anchor != nil {
		j.anchor.close()
	}
	j.gate.release()
	return err
}

// crash fails the journal because pebble cannot continue, and must not be called again.
func (j *Journal) crash(cause error) {
	j.crashed.Store(true)
	j.stop.fail(cause)
}
