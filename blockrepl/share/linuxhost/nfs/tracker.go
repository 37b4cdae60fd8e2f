package nfs

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// nfsd tells which clients may reclaim after a restart through a pipe, in the messages of the kernel's header
// linux/nfsd/cld.h. An answer has the same form and length as its upcall. Numbers are in the host's byte order.
//
//	0  version     1 byte
//	1  command     1
//	2  status      2      0, or a negative errno
//	4  id          4
//	8  name length 2      or, for commandGetVersion, the version in 1 byte
//	10 name        1024
//	   principal   33     only in version 2, and only used with Kerberos
const (
	commandCreate     = 0 // a client has finished reclaiming, or is new
	commandRemove     = 1 // a client has left, or has expired
	commandGraceDone  = 3
	commandGraceStart = 4 // asks for the names of the clients that may reclaim
	commandGetVersion = 5

	headerBytes   = 8
	nameBytesMax  = 1024
	version1Bytes = headerBytes + 2 + nameBytesMax
	version2Bytes = version1Bytes + 33
)

type upcall struct {
	command byte
	name    []byte // of the client, for commandCreate and commandRemove
}

// recorder acts on an upcall. For commandGraceStart it returns the names of the clients.
type recorder func(upcall) (names [][]byte, err error)

// track answers nfsd's upcalls about its clients, one at a time, until ctx ends. The pipe exists only while nfsd runs.
// If nfsd refuses the list of clients, track calls refused before it lets nfsd finish its start.
func track(ctx context.Context, dir shareDir, record recorder, refused func(error)) error {
	for {
		err := servePipe(ctx, filepath.Join(dir.pipes(), "nfsd", "cld"), record, refused)
		if ctx.Err() != nil {
			return nil
		}
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EPIPE) {
			return fmt.Errorf("answer nfsd about its clients: %w", err)
		}
		clock.Sleep(ctx, retryInterval)
	}
}

func servePipe(ctx context.Context, path string, record recorder, refused func(error)) error {
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer pipe.Close()
	defer context.AfterFunc(ctx, func() { _ = pipe.SetReadDeadline(time.Now()) })()
	for {
		if err := answerUpcall(pipe, record, refused); err != nil {
			return err
		}
	}
}

// answerUpcall reads the end of the upcall as late as it can, because this process may be killed at any time. If it dies
// before it has read the end, the kernel repeats the upcall. If it dies afterwards, some kernels wait for the answer for ever.
func answerUpcall(pipe *os.File, record recorder, refused func(error)) error {
	message := make([]byte, version2Bytes)
	read, err := readUpcall(pipe, message[:version1Bytes-1])
	if err != nil {
		return err
	}
	if message[0] == 1 {
		message = message[:version1Bytes]
	}
	fd, err := descriptorOf(pipe) // the read deadline must not cut off the rest
	if err != nil {
		return err
	}
	nameBytes := min(int(binary.NativeEndian.Uint16(message[headerBytes:])), nameBytesMax)
	if nameBytes == nameBytesMax { // the name's last byte is still missing
		if _, err := unix.Read(fd, message[read:read+1]); err != nil {
			return err
		}
		read++
	}
	call := upcall{command: message[1], name: message[headerBytes+2:][:nameBytes]}
	names, recordErr := record(call)
	namesErr := writeNames(fd, message, names)
	if read < len(message) {
		if _, err := unix.Read(fd, message[read:]); err != nil {
			return err
		}
	}
	if errors.Is(namesErr, unix.EINVAL) {
		// Some kernels, such as Debian's 6.1.0-59 and 6.12.122, accept nothing before the end is read.
		namesErr = writeNames(fd, message, names)
	}
	if namesErr != nil {
		refused(namesErr)
	}
	answer := answerWithStatus(message, 0)
	if recordErr != nil || namesErr != nil {
		answer = answerWithStatus(message, unix.EIO)
	}
	if call.command == commandGetVersion {
		answer[headerBytes] = 2
	}
	_, err = unix.Write(fd, answer)
	return errors.Join(namesErr, err)
}

// writeNames sends the list of clients. Its error must end the export, because nfsd starts without the list all the same, with
// an older protocol in which clients lose their locks.
func writeNames(fd int, message []byte, names [][]byte) error {
	for _, name := range names {
		if _, err := unix.Write(fd, answerWithName(message, name)); err != nil {
			return fmt.Errorf("send the list of clients: %w", err)
		}
	}
	return nil
}

// descriptorOf returns f's descriptor without making it block, as f.Fd may. The caller must keep f open.
func descriptorOf(f *os.File) (descriptor int, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	err = raw.Control(func(fd uintptr) { descriptor = int(fd) })
	return descriptor, err
}

func answerWithStatus(message []byte, status unix.Errno) []byte {
	answer := make([]byte, len(message))
	copy(answer, message[:headerBytes])
	binary.NativeEndian.PutUint16(answer[2:], uint16(-int16(status)))
	return answer
}

// answerWithName returns one of the answers to commandGraceStart that come before the last.
func answerWithName(message, name []byte) []byte {
	answer := answerWithStatus(message, unix.EINPROGRESS)
	binary.NativeEndian.PutUint16(answer[headerBytes:], uint16(len(name)))
	copy(answer[headerBytes+2:], name)
	return answer
}
