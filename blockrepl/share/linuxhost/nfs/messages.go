package nfs

import (
	"bufio"
	"encoding/binary"
	"io"
)

// The relay copies message by message, so that a short one costs one read and one write, and a long one is spliced.
//
// With CONFIG_NFS_LOCALIO, a client on the gateway's own host reads and writes the volume's file system directly. It would
// get that file system's errors at a takeover, instead of waiting for the next gateway. The client finds out that it is
// local by calling an RPC program, which nfsd always offers. So the relay gives those calls the number of a program that
// nfsd lacks, and the client uses the network as with any older server.
//
// On TCP a call begins with these words of four bytes (RFC 5531, sections 9 and 11):
//
//	mark  xid  type  RPC's version  program

const (
	markBytes     = 4
	typeAt        = 8
	programAt     = 16
	callHeadBytes = 20

	typeCall       = 0
	programLocalIO = 400122
	programUnknown = 0x3fffffff // in the range that RFC 5531 leaves to the local administrator

	// messageBufferBytes holds a read or write of 8 KiB with its headers.
	messageBufferBytes = 9 << 10
)

// passMessages copies until either side fails or the stream ends. splice copies further bytes between the same two ends.
func passMessages(to io.Writer, from io.Reader, splice func(count int64) error) error {
	in := bufio.NewReaderSize(from, messageBufferBytes)
	for beginsMessage := true; ; {
		head, err := in.Peek(markBytes)
		if err != nil {
			return err
		}
		mark := binary.BigEndian.Uint32(head)
		length := markBytes + int64(mark&^lastFragment)
		if beginsMessage && length >= callHeadBytes {
			if head, err = in.Peek(callHeadBytes); err != nil {
				return err
			}
			hideLocalIO(head)
		}
		beginsMessage = mark&lastFragment != 0
		buffered, _ := in.Peek(int(min(length, int64(in.Buffered())))) // neither this nor Discard reads, so they cannot fail
		if _, err := to.Write(buffered); err != nil {
			return err
		}
		_, _ = in.Discard(len(buffered))
		if rest := length - int64(len(buffered)); rest > 0 {
			if err := splice(rest); err != nil {
				return err
			}
		}
	}
}

func hideLocalIO(head []byte) {
	if binary.BigEndian.Uint32(head[typeAt:]) == typeCall && binary.BigEndian.Uint32(head[programAt:]) == programLocalIO {
		binary.BigEndian.PutUint32(head[programAt:], programUnknown)
	}
}
