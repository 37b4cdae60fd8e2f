package image

import (
	"runtime"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: the runs of a group, if none overlaps another
// does:       writes the small ones with one system call, io_submit
// goes to:    applyGroup, which writes the rest
//
// Through the page cache that call is not asynchronous: it makes the same copies as pwrite, one after the other.
// It saves only the trips into the kernel. io_uring would hand such writes to other threads on ext4.

// scatter writes as many of the runs as it can, and marks them as written. It leaves out a run that was written
// only in part, and all runs if the kernel refuses the calls.
func (d *file) scatter(runs []run) {
	if len(runs) < scatterLeast {
		return
	}
	q := queues.take()
	if q == nil {
		return
	}
	defer queues.put(q)
	for i := range runs {
		r := &runs[i]
		if r.kind != record.KindWrite || r.from != nil || len(r.bufs) != 1 || len(r.bufs[0]) > d.step {
			continue
		}
		if q.add(d.fd, i, r); q.n == scatterMax && !q.submit(runs) {
			return
		}
	}
	q.submit(runs)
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
	id       uintptr // 0: broken
	n        int     // requests added
	requests [scatterMax]request
	list     [scatterMax]*request
	outcomes [scatterMax]outcome
}

func (q *queue) add(fd, index int, r *run) {
	p := r.bufs[0]
	q.requests[q.n] = request{index: uint64(index), op: opPwrite, fd: uint32(fd),
		buf: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p)))), length: uint64(len(p)), off: r.lo}
	q.list[q.n] = &q.requests[q.n]
	q.n++
}

// submit makes the added writes, and notes their outcomes in runs. It reports whether the kernel took them all.
// No write is under way when it returns.
func (q *queue) submit(runs []run) bool {
	defer runtime.KeepAlive(runs) // the requests hold only the addresses of the data
	added := uintptr(q.n)
	if added == 0 {
		return true
	}
	q.n = 0
	taken, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, q.id, added, uintptr(unsafe.Pointer(&q.list)))
	if errno != 0 {
		return false
	}
	for left := taken; left > 0; {
		n, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, q.id, left, left, uintptr(unsafe.Pointer(&q.outcomes)), 0, 0)
		if errno == unix.EINTR {
			continue
		}
		if errno != 0 {
			_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, q.id, 0, 0) // waits for the writes
			q.id = 0
			return false
		}
		for _, o := range q.outcomes[:n] {
			runs[o.index].note(o.result)
		}
		left -= n
	}
	return taken == added
}

// note records the result of a request for r. An error counts, because some file systems report each only once.
func (r *run) note(result int64) {
	switch errno := unix.Errno(-result); {
	case result >= 0:
		r.written = result == r.hi-r.lo
	case errno != unix.EINTR && errno != unix.EAGAIN:
		r.written, r.err = true, errno
	}
}

// queuePool lends queues to all images of the process, because the kernel limits their total size on a host
// (fs.aio-max-nr). They last until the process ends.
type queuePool struct {
	mu   sync.Mutex
	idle []*queue
	made int // includes failed attempts, so a kernel that refuses is not asked for ever
}

var queues queuePool

// take returns a queue, or nil if none is free. It does not wait, since the others may be held by hung disks.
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
