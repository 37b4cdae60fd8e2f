package image

import (
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: the runs of a group, if none overlaps another
// does:       writes the small ones with one system call, io_submit
// goes to:    writeAll, which writes the rest
//
// Through the page cache that call is not asynchronous: it makes the same copies as pwrite, one after the other.
// It only saves system calls. io_uring would hand such writes to other threads on ext4.

// scatter writes the small runs in batches, with one io_submit call for each batch, and marks them as written. It
// leaves a run unmarked if it was written only in part, and all runs if the kernel refuses the calls. After an error it
// starts no further call, and returns the run that failed.
func (d *file) scatter(runs []run) (*run, error) {
	if !d.worthScattering(runs) {
		return nil, nil
	}
	q := queues.take()
	if q == nil {
		return nil, nil
	}
	defer queues.put(q)
	for next := 0; next < len(runs); {
		n := 0
		for ; next < len(runs) && n < scatterMax; next++ {
			if d.small(&runs[next]) {
				q.set(n, d.fd, next, &runs[next])
				n++
			}
		}
		if failed, err := settle(runs, q.submit(n)); err != nil {
			return failed, err
		}
	}
	return nil, nil
}

// small reports whether r is a write that one pwrite would do.
func (d *file) small(r *run) bool {
	return r.kind == record.KindWrite && r.from == nil && len(r.bufs) == 1 && len(r.bufs[0]) <= d.step
}

// worthScattering reports whether runs has enough small writes that batching them with io_submit pays.
func (d *file) worthScattering(runs []run) bool {
	n := 0
	for i := range runs {
		if d.small(&runs[i]) {
			n++
		}
	}
	return n >= scatterLeast
}

// settle evaluates the outcomes of an io_submit: it marks the runs that were written in full, and returns the most
// serious error. It must not drop an error in the hope that a retry reports it again, because some file systems report
// each error only once.
func settle(runs []run, outcomes []outcome) (failed *run, err error) {
	for _, o := range outcomes {
		r := &runs[o.index]
		r.written = o.result == r.hi-r.lo
		errno := unix.Errno(-o.result)
		if o.result < 0 && errno != unix.EINTR && errno != unix.EAGAIN && (err == nil || isNoSpace(err)) {
			failed = r
			err = errno
		}
	}
	return failed, err
}

// request is Linux's struct iocb, and outcome its struct io_event.
type (
	request struct {
		index  uint64 // aio_data: comes back in the outcome
		_      uint64
		op     uint16
		_      int16
		fd     uint32
		buf    uint64
		length uint64
		off    int64
		_      [2]uint64
	}
	outcome struct {
		index  uint64
		_      uint64
		result int64 // bytes written, or a negated errno
		_      int64
	}
)

const opPwrite = 1 // IOCB_CMD_PWRITE

// queue is a context of Linux's asynchronous I/O, with the memory for one call.
type queue struct {
	id       uintptr // the kernel's aio_context_t; 0 once it was destroyed after an error
	requests [scatterMax]request
	list     [scatterMax]*request
	outcomes [scatterMax]outcome
}

// set makes the nth request a write of r, the run with that index. r must keep its data alive until submit returns.
func (q *queue) set(n, fd, index int, r *run) {
	p := r.bufs[0]
	q.requests[n] = request{index: uint64(index), op: opPwrite, fd: uint32(fd),
		buf: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p)))), length: uint64(len(p)), off: r.lo}
	q.list[n] = &q.requests[n]
}

// submit submits the first n requests, or as many as the kernel takes, and waits for their outcomes. No write is under
// way when it returns. If it cannot collect the outcomes, it reports an I/O error.
func (q *queue) submit(n int) []outcome {
	if n == 0 {
		return nil
	}
	taken, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, q.id, uintptr(n), uintptr(unsafe.Pointer(&q.list)))
	if errno != 0 {
		return nil
	}
	for done := uintptr(0); done < taken; {
		left := taken - done
		got, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, q.id, left, left, uintptr(unsafe.Pointer(&q.outcomes[done])), 0, 0)
		switch errno {
		case 0:
			done += got
		case unix.EINTR:
		default:
			_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, q.id, 0, 0) // waits for the writes
			q.id = 0
			// Report EIO, because the outcomes of the remaining writes are lost, and one of them may have been an
			// error.
			q.outcomes[done] = outcome{index: q.requests[done].index, result: -int64(unix.EIO)}
			return q.outcomes[:done+1]
		}
	}
	return q.outcomes[:taken]
}

// queuePool shares a few contexts for asynchronous I/O among all images of the process, because the kernel limits their
// total size on a host (fs.aio-max-nr). The contexts last until the process ends.
type queuePool struct {
	mu   sync.Mutex
	idle []*queue
	made int // attempts to create a queue, including those that failed
}

var queues queuePool

// take returns a free queue for asynchronous I/O, or nil if there is none. It does not wait, because the busy queues
// may be stuck on hung disks.
func (p *queuePool) take() *queue {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.idle); n > 0 {
		q := p.idle[n-1]
		p.idle = p.idle[:n-1]
		return q
	}
	if p.made == queuesMax {
		return nil
	}
	p.made++
	q := new(queue)
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, scatterMax, uintptr(unsafe.Pointer(&q.id)), 0); errno != 0 {
		return nil
	}
	return q
}

func (p *queuePool) put(q *queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q.id != 0 {
		p.idle = append(p.idle, q)
	}
}
