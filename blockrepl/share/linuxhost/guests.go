package linuxhost

import (
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// Comes from: a connection to the relay. Does: reads the node's name from the first call, before nfsd sees any byte.
// Goes to: relay.go, which admits the node or not.
//
// On TCP a call begins with these words of four bytes (RFC 5531, sections 9 and 11, and appendix A):
//
//	mark  xid  type  RPC's version  program  version  procedure  flavor  length  credential…
//	an AUTH_SYS credential:  stamp  length  machine name…

const (
	// proofWait and unprovenCallsMax bound what a client may do before it has proved its name.
	proofWait        = 10 * time.Second
	unprovenCallsMax = 8

	callHeadBytes      = 9 * 4
	credentialBytesMax = 400
	lastFragment       = 1 << 31 // in the mark, whose other bits count the bytes that follow it
	typeCall           = 0
	typeReply          = 1
	procedureNull      = 0
	flavorSys          = 1
)

// These are the words of a reply after its type.
var (
	replySuccess = []uint32{0, 0, 0, 0} // MSG_ACCEPTED, an empty verifier of AUTH_NONE, SUCCESS
	replyRefusal = []uint32{1, 1, 5}    // MSG_DENIED, AUTH_ERROR, AUTH_TOOWEAK
)

var (
	errNoCall  = errors.New("it does not speak NFS")
	errNoProof = errors.New("its address is not allowed, and it has not proved that it is a node")
)

// guests are the clients that a relay admits.
type guests struct {
	networks []netip.Prefix
	nodes    []string
	key      string // with which the nodes prove their names; "" if the share has none
}

func guestsOf(share gateway.Share) guests {
	return guests{networks: share.Allow, nodes: share.Initiators, key: share.Secret.Password}
}

func (g guests) hasAddress(address netip.Addr) bool {
	return slices.ContainsFunc(g.networks, func(p netip.Prefix) bool { return p.Contains(address) })
}

// callStart is a call up to the end of its credential.
type callStart struct {
	bytes       []byte
	xid         uint32
	procedure   uint32
	machineName string // "" unless the credential is AUTH_SYS
	restBytes   int64  // of the call's fragment
}

// readProof reads calls until one proves a node's name, and returns that name and what it has read of that call. It
// answers the procedure NULL itself, because Linux begins a mount with that, and sends no credential with it. Any other
// call without a proof gets a refusal, so that a stranger's mount fails at once.
func readProof(conn io.ReadWriter, key string) (node string, first []byte, err error) {
	for range unprovenCallsMax {
		call, err := readCallStart(conn)
		if err != nil {
			return "", nil, err
		}
		if node, ok := sharespec.ProvenNode(key, call.machineName); ok {
			return node, call.bytes, nil
		}
		if _, err := io.CopyN(io.Discard, conn, call.restBytes); err != nil {
			return "", nil, err
		}
		if call.procedure != procedureNull {
			_ = writeReply(conn, call.xid, replyRefusal) // the connection is closed anyway
			break
		}
		if err := writeReply(conn, call.xid, replySuccess); err != nil {
			return "", nil, err
		}
	}
	return "", nil, errNoProof
}

func readCallStart(from io.Reader) (callStart, error) {
	start := make([]byte, callHeadBytes+credentialBytesMax)
	if _, err := io.ReadFull(from, start[:callHeadBytes]); err != nil {
		return callStart{}, err
	}
	word := func(i int) uint32 { return binary.BigEndian.Uint32(start[4*i:]) }
	fragmentEnd := 4 + int64(word(0)&^lastFragment)
	end := callHeadBytes + int64(word(8))
	if word(2) != typeCall || word(8) > credentialBytesMax || end > fragmentEnd {
		return callStart{}, errNoCall
	}
	if _, err := io.ReadFull(from, start[callHeadBytes:end]); err != nil {
		return callStart{}, err
	}
	call := callStart{bytes: start[:end], xid: word(1), procedure: word(6), restBytes: fragmentEnd - end}
	const nameStart = callHeadBytes + 2*4
	if nameEnd := nameStart + int64(word(10)); word(7) == flavorSys && nameEnd <= end {
		call.machineName = string(start[nameStart:nameEnd])
	}
	return call, nil
}

func writeReply(to io.Writer, xid uint32, words []uint32) error {
	mark := lastFragment | uint32(4*(2+len(words)))
	return binary.Write(to, binary.BigEndian, append([]uint32{mark, xid, typeReply}, words...))
}
