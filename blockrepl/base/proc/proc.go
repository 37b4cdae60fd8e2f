// Package proc identifies another process of this host, and waits for its end. It needs no privilege, and works if /proc
// hides the process.
package proc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// ErrEnded means that the process no longer runs.
var ErrEnded = errors.New("the process has ended")

// ID names a process. It stays valid across restarts of the calling program.
type ID struct {
	Boot string `json:"boot"`
	PID  int    `json:"pid"`
	// Birth tells the processes apart that have had one pid: the inode of a pidfd since Linux 6.9, and else the start
	// time in ticks. It is 0 if an older kernel hides the process in /proc.
	Birth uint64 `json:"birth,omitempty"`
}

// Process is a handle on a process. Its methods are safe for concurrent use.
type Process struct {
	ID    ID
	pidfd *os.File
}

// Open returns the process that has the pid now, or ErrEnded.
func Open(pid int) (*Process, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, fmt.Errorf("identify process %d: %w", pid, err)
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil, ErrEnded
	}
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	if err := unix.SetNonblock(fd, true); err != nil { // so that the runtime's poller takes it
		return nil, errors.Join(fmt.Errorf("open process %d: %w", pid, err), unix.Close(fd))
	}
	id := ID{Boot: string(bytes.TrimSpace(boot)), PID: pid, Birth: birthOf(fd, pid)}
	return &Process{id, os.NewFile(uintptr(fd), "pidfd")}, nil
}

// Find returns the process with that id, or ErrEnded.
func Find(id ID) (*Process, error) {
	p, err := Open(id.PID)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) { // the pid is a thread's by now
		return nil, ErrEnded
	}
	if err == nil && p.ID != id {
		p.Close()
		return nil, ErrEnded
	}
	return p, err
}

// startTimeField is the index of starttime in /proc/PID/stat, among the fields after the command's name.
const startTimeField = 19

func birthOf(pidfd, pid int) uint64 {
	var fs unix.Statfs_t
	var st unix.Stat_t
	if unix.Fstatfs(pidfd, &fs) == nil && fs.Type == unix.PID_FS_MAGIC && unix.Fstat(pidfd, &st) == nil {
		return st.Ino
	}
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // empty if it is hidden
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= startTimeField {
		return 0
	}
	ticks, _ := strconv.ParseUint(fields[startTimeField], 10, 64) // 0 after an error
	return ticks
}

// Ended reports whether the process has exited, even if its parent has not reaped it. It is false after Close.
func (p *Process) Ended() (ended bool) {
	if raw, err := p.pidfd.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { ended = isReadable(fd) })
	}
	return ended
}

func isReadable(fd uintptr) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		if err != unix.EINTR {
			return n > 0
		}
	}
}

// Wait returns nil when the process has exited, and an error if ctx ends first. It may be called once.
func (p *Process) Wait(ctx context.Context) error {
	raw, err := p.pidfd.SyscallConn()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = p.pidfd.SetReadDeadline(time.Unix(1, 0)) })()
	return raw.Read(isReadable)
}

// Close releases the handle. It does not affect the process.
func (p *Process) Close() { _ = p.pidfd.Close() }
