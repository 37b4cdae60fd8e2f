package nfs

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"testing"
	"testing/iotest"
)

// Bug: a client on the gateway's host bypassed the network, and got I/O errors at a takeover.
func TestRelayChangesOnlyTheCallsForLocalIO(t *testing.T) {
	fragment := func(last uint32, payloadBytes int, words ...uint32) []byte {
		data, _ := binary.Append(nil, binary.BigEndian, append([]uint32{last | uint32(4*len(words)+payloadBytes)}, words...))
		return append(data, bytes.Repeat([]byte{'x'}, payloadBytes)...)
	}
	stream := func(program uint32) []byte {
		return slices.Concat(
			fragment(lastFragment, 5*messageBufferBytes+1, 1, typeCall, 2, 100003),
			fragment(lastFragment, 30, 2, typeCall, 2, program),
			fragment(lastFragment, 0, 3, 1, 2, programLocalIO), // a reply to a callback
			fragment(0, 0, 4),
			fragment(lastFragment, 0, 4, typeCall, 2, programLocalIO), // data in a later fragment
			fragment(lastFragment, 0, 5, typeCall, 2, program))
	}
	for name, cut := range map[string]func(io.Reader) io.Reader{"halves": iotest.HalfReader, "bytes": iotest.OneByteReader} {
		var got bytes.Buffer
		from := cut(bytes.NewReader(stream(programLocalIO)))
		splice := func(count int64) error {
			_, err := io.CopyN(&got, from, count)
			return err
		}
		if err := passMessages(&got, from, splice); err != io.EOF || !bytes.Equal(got.Bytes(), stream(programUnknown)) {
			t.Errorf("in %s: got %d bytes that differ, or the error %v", name, got.Len(), err)
		}
	}
}
