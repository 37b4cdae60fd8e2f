package main

import (
	"bufio"
	"io"
)

// The part of NBD that fio needs: the option GO, reads, writes and simple replies.
const (
	greeting         = "NBDMAGICIHAVEOPT\x00\x03" // fixed newstyle, no zeroes
	optionGo         = 7
	optionReplyMagic = 0x3e889045565a9
	replyAck         = 1
	replyInfo        = 3
	replyUnsupported = 1<<31 | 1
	flagHasFlags     = 1
	simpleReplyMagic = 0x67446698
	requestBytes     = 28
	commandWrite     = 1 // a read is 0
)

type request []byte

func (r request) command() uint16 { return be.Uint16(r[6:]) }
func (r request) cookie() uint64  { return be.Uint64(r[8:]) }
func (r request) offset() uint64  { return be.Uint64(r[16:]) }
func (r request) length() int     { return int(be.Uint32(r[24:])) }

func appendReply(b []byte, cookie uint64) []byte {
	return be.AppendUint64(be.AppendUint32(be.AppendUint32(b, simpleReplyMagic), 0), cookie)
}

// negotiate refuses options until the client opens an export, under any name.
func negotiate(in *bufio.Reader, out io.Writer, size int64) error {
	_, err := io.WriteString(out, greeting)
	if err == nil {
		_, err = in.Discard(4) // the client's flags
	}
	for head := make([]byte, 16); err == nil; {
		if _, err := io.ReadFull(in, head); err != nil {
			return err
		}
		if _, err := in.Discard(int(be.Uint32(head[12:]))); err != nil {
			return err
		}
		option := be.Uint32(head[8:])
		if option == optionGo {
			export := be.AppendUint16(be.AppendUint64([]byte{0, 0}, uint64(size)), flagHasFlags)
			_, err = out.Write(append(optionReply(option, replyInfo, export), optionReply(option, replyAck, nil)...))
			break
		}
		_, err = out.Write(optionReply(option, replyUnsupported, nil))
	}
	return err
}

func optionReply(option, kind uint32, data []byte) []byte {
	b := be.AppendUint64(nil, optionReplyMagic)
	for _, v := range []uint32{option, kind, uint32(len(data))} {
		b = be.AppendUint32(b, v)
	}
	return append(b, data...)
}
