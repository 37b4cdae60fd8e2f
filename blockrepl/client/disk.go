package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	// pieceBytes is the largest read or write in one NBD request; larger calls are split. Each piece uses a buffer of
	// its own, not the caller's, so that a cancelled call can return at once.
	pieceBytes = 512 << 10
	// pieceRange is the longest range of one trim or zero request. It is a multiple of every block size.
	pieceRange = 1 << 30
	// piecesMax bounds one call's requests in flight, so that a large call does not starve others.
	piecesMax = 16
)

// Disk is an open volume. Its methods may be called by several goroutines at once.
//
// A write that returned nil is durable on every in-sync server, and visible to every later read. Calls do not
// fail when a server stops, hangs, is full or has no master: they wait and fail over to another server. Use
// WithContext to bound the wait.
//
// If a change fails because its context ended or the disk was closed, it may have taken effect or may do so
// later, but it never overwrites a change that began after the error. On a shared volume, a change in flight
// during a server failure may be applied twice, the second time over another client's write.
type Disk struct {
	s   *session
	ctx context.Context
}

var (
	_ io.ReaderAt = (*Disk)(nil)
	_ io.WriterAt = (*Disk)(nil)
	_ io.Closer   = (*Disk)(nil)
)

// WithContext returns a handle to the same disk whose calls are cancelled with ctx.
func (d *Disk) WithContext(ctx context.Context) *Disk { return &Disk{d.s, ctx} }

// RangeError is returned for a range outside the volume.
type RangeError struct {
	Off, Len int64
	Size     int64 // of the volume
}

// Error names the range and the size.
func (e *RangeError) Error() string {
	return fmt.Sprintf("%d bytes at %d are outside the volume, which has %d", e.Len, e.Off, e.Size)
}

// ReadAt implements io.ReaderAt. It returns io.EOF at the end of the volume.
func (d *Disk) ReadAt(p []byte, off int64) (int, error) {
	size, err := d.sizeFor(off, int64(len(p)))
	var done int64
	if err == nil {
		done, err = d.transfer(nbdclient.Read, p, off, max(0, min(int64(len(p)), size-off)))
	}
	if err == nil && done < int64(len(p)) {
		return int(done), io.EOF
	}
	return int(done), d.explain("read", err)
}

// WriteAt implements io.WriterAt.
func (d *Disk) WriteAt(p []byte, off int64) (int, error) {
	n, err := d.change("write to", nbdclient.Write, p, off, int64(len(p)))
	return int(n), err
}

// Trim discards a range, which then reads as zeroes and takes no space.
func (d *Disk) Trim(off, n int64) error {
	_, err := d.change("trim", nbdclient.Trim, nil, off, n)
	return err
}

// Zero sets a range to zeroes. A large range takes no space.
func (d *Disk) Zero(off, n int64) error {
	_, err := d.change("zero", nbdclient.Zero, nil, off, n)
	return err
}

// Flush returns once all completed writes are durable. On blockrepl they already are; Flush exists for
// programs that also support other disks.
func (d *Disk) Flush() error {
	r := &request{Request: nbdclient.Request{Cmd: nbdclient.Flush}, done: make(chan struct{})}
	err := d.s.submit(d.ctx, r)
	if err == nil {
		err = d.s.wait(d.ctx, r)
	}
	return d.explain("flush", err)
}

// Size fetches the volume's current size in bytes. Space added by `blockrepl volume resize` is usable at once.
func (d *Disk) Size() (int64, error) {
	size, err := d.s.askSize(d.ctx)
	return size, d.explain("ask for the size of", err)
}

// Close closes the disk for all its users. Calls in progress return os.ErrClosed.
func (d *Disk) Close() error {
	d.s.close()
	return nil
}

func (d *Disk) change(what string, cmd nbdclient.Cmd, p []byte, off, n int64) (done int64, err error) {
	if d.s.as.ReadOnly {
		return 0, d.explain(what, ErrReadOnly)
	}
	size, err := d.sizeFor(off, n)
	if err == nil && n > size-off {
		err = &RangeError{off, n, size}
	}
	if err == nil {
		done, err = d.transfer(cmd, p, off, n)
	}
	if errors.Is(err, syscall.EPERM) {
		err = fmt.Errorf("%w (%w)", ErrHeld, err)
	}
	return done, d.explain(what, err)
}

// sizeFor returns the cached size of the volume, and refreshes it first if the range extends beyond it.
func (d *Disk) sizeFor(off, n int64) (size int64, err error) {
	d.s.mu.Lock()
	size = d.s.size
	d.s.mu.Unlock()
	if off < 0 || n < 0 {
		return size, &RangeError{off, n, size}
	}
	if n > size-off {
		return d.s.askSize(d.ctx)
	}
	return size, nil
}

// transfer splits a range into pieces and runs several at a time. It returns the length of the completed
// prefix.
func (d *Disk) transfer(cmd nbdclient.Cmd, p []byte, off, n int64) (done int64, err error) {
	piece := int64(pieceRange)
	if p != nil {
		piece = pieceBytes
	}
	var inFlight []*request
	defer func() {
		for _, r := range inFlight { // abandon the rest after an error
			d.s.leave(r)
		}
	}()
	for submitted := int64(0); done < n; {
		if submitted < n && len(inFlight) < piecesMax {
			r := &request{Request: nbdclient.Request{Cmd: cmd, Off: off + submitted, Len: min(piece, n-submitted)}, done: make(chan struct{})}
			switch cmd {
			case nbdclient.Read:
				r.Data = make([]byte, r.Len)
			case nbdclient.Write:
				r.Data = slices.Clone(p[submitted : submitted+r.Len])
			}
			if err := d.s.submit(d.ctx, r); err != nil {
				return done, err
			}
			inFlight = append(inFlight, r)
			submitted += r.Len
			continue
		}
		r := inFlight[0]
		if err := d.s.wait(d.ctx, r); err != nil {
			return done, err
		}
		if cmd == nbdclient.Read {
			copy(p[done:], r.Data)
		}
		inFlight = inFlight[1:]
		done += r.Len
	}
	return done, nil
}

func (d *Disk) explain(what string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return fmt.Errorf("%s volume %s: %w", what, d.s.volume, err)
}
