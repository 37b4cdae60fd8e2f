package iscsi

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
)

// The little that the relay knows of iSCSI (RFC 7143, section 11). LIO checks everything else.
const (
	headerBytes = 48
	digestBytes = 4
	// loginTextBytesMax is the longest text in one PDU of a login.
	loginTextBytesMax = 8192

	opCommand        = 0x01
	opLoginRequest   = 0x03
	opTextRequest    = 0x04
	opLogoutRequest  = 0x06
	opResponse       = 0x21
	opLoginResponse  = 0x23
	opTextResponse   = 0x24
	opDataIn         = 0x25
	opLogoutResponse = 0x26

	persistentReserveIn  = 0x5e
	persistentReserveOut = 0x5f
)

const (
	// bufferBytes is the buffer of each direction of a connection. It holds the largest PDU that initiators usually take.
	bufferBytes = 256<<10 + 4096
	// gatherBytesMax is up to which length a PDU is passed on in one write. LIO sends a header and its data separately.
	gatherBytesMax = 64<<10 + 4096
)

var errBadLogin = errors.New("the peer has not sent a valid iSCSI login")

// pdu is the beginning of an iSCSI message. It has at least the header, and the whole text of a login.
type pdu []byte

// newPDU returns a PDU without digests.
func newPDU(opcode, flags byte, task uint32, data string) pdu {
	p := make(pdu, headerBytes+(len(data)+3)&^3)
	p[0] = opcode
	p[1] = flags
	binary.BigEndian.PutUint32(p[4:], uint32(len(data)))
	binary.BigEndian.PutUint32(p[16:], task)
	copy(p[headerBytes:], data)
	return p
}

func (p pdu) opcode() byte          { return p[0] & 0x3f }
func (p pdu) extraHeaderBytes() int { return int(p[4]) * 4 }
func (p pdu) dataBytes() int        { return int(binary.BigEndian.Uint32(p[4:]) & 0xffffff) }
func (p pdu) task() uint32          { return binary.BigEndian.Uint32(p[16:]) }
func (p pdu) isLogin() bool         { return p.opcode() == opLoginRequest || p.opcode() == opLoginResponse }

// isShort reports whether the PDU is within the limits of a login.
func (p pdu) isShort() bool { return p.extraHeaderBytes() == 0 && p.dataBytes() <= loginTextBytesMax }

// keys returns the pairs in the text of a whole short PDU.
func (p pdu) keys() map[string]string {
	keys := map[string]string{}
	for pair := range strings.SplitSeq(string(p[headerBytes:][:p.dataBytes()]), "\x00") {
		if key, value, ok := strings.Cut(pair, "="); ok {
			keys[key] = value
		}
	}
	return keys
}

func (p pdu) isReservationCommand() bool {
	return p.opcode() == opCommand && (p[32] == persistentReserveIn || p[32] == persistentReserveOut)
}

// hasStatus reports whether the PDU ends a command.
func (p pdu) hasStatus() bool {
	const statusFlag = 0x01
	return p.opcode() == opResponse || p.opcode() == opDataIn && p[1]&statusFlag != 0
}

// completesLogin reports whether LIO has accepted the login with this PDU.
func (p pdu) completesLogin() bool {
	const toFullFeaturePhase = 0x83
	return p.opcode() == opLoginResponse && p[1]&toFullFeaturePhase == toFullFeaturePhase && p[36] == 0
}

// bytesWithoutDigests returns the length of the whole PDU, whose data is padded to a multiple of 4 bytes.
func (p pdu) bytesWithoutDigests() int {
	return headerBytes + p.extraHeaderBytes() + (p.dataBytes()+3)&^3
}

// session is what the login of a connection has settled. Both directions of the connection use it.
type session struct {
	headerDigest, dataDigest atomic.Bool
	discovery                atomic.Bool // the session only lists targets, and has needed no secret
	loggedIn                 atomic.Bool
}

// isAdmitted reports whether LIO has let the initiator in to the disk.
func (s *session) isAdmitted() bool { return s.loggedIn.Load() && !s.discovery.Load() }

// learn reads a PDU of the login. Either side may offer a key, and the other side's answer comes later and prevails.
func (s *session) learn(p pdu) {
	if s.loggedIn.Load() {
		return
	}
	for pair := range strings.SplitSeq(string(p[headerBytes:][:p.dataBytes()]), "\x00") {
		key, value, _ := strings.Cut(pair, "=")
		switch {
		case key == "HeaderDigest":
			s.headerDigest.Store(value == "CRC32C")
		case key == "DataDigest":
			s.dataDigest.Store(value == "CRC32C")
		case strings.HasPrefix(key, "SessionType") && strings.HasPrefix(value, "Discovery"): // LIO too compares only the beginnings
			s.discovery.Store(true)
		}
	}
	if p.completesLogin() {
		s.loggedIn.Store(true)
	}
}

// length returns the bytes from the beginning of the PDU to the beginning of the next.
func (s *session) length(p pdu) int {
	n := p.bytesWithoutDigests()
	if p.isLogin() {
		return n
	}
	if s.headerDigest.Load() {
		n += digestBytes
	}
	if s.dataDigest.Load() && p.dataBytes() > 0 {
		n += digestBytes
	}
	return n
}

// readShort reads a short PDU without digests, which must have one of the opcodes.
func readShort(from io.Reader, opcodes ...byte) (pdu, error) {
	p := make(pdu, headerBytes)
	if _, err := io.ReadFull(from, p); err != nil {
		return nil, err
	}
	if !slices.Contains(opcodes, p.opcode()) || !p.isShort() {
		return nil, errBadLogin
	}
	p = append(p, make([]byte, p.bytesWithoutDigests()-headerBytes)...)
	_, err := io.ReadFull(from, p[headerBytes:])
	return p, err
}

// stream copies the PDUs of one direction.
type stream struct {
	from    io.Reader
	to      io.Writer
	session *session
	// stops selects the PDUs for which handle is called. By then all earlier PDUs have been written, and no byte of this one.
	stops  func(pdu) bool
	handle func(pdu) error
}

// run returns the first error of a read, a write or handle.
func (s stream) run() error {
	buffer := make([]byte, bufferBytes)
	filled := 0 // bytes in the buffer
	next := 0   // the offset of the first header that has not been looked at; beyond filled while data is missing
	for {
		n, err := s.from.Read(buffer[filled:])
		if err != nil {
			return err
		}
		filled += n
		written := 0
		for next+headerBytes <= filled {
			p := pdu(buffer[next:filled])
			if p.isLogin() && !p.isShort() {
				return errBadLogin
			}
			length := s.session.length(p)
			if length > len(p) && length <= gatherBytesMax {
				break
			}
			if s.stops(p) {
				if err := s.write(buffer[written:next]); err != nil {
					return err
				}
				written = next
				if err := s.handle(p); err != nil {
					return err
				}
			}
			next += length
		}
		ready := min(next, filled)
		if err := s.write(buffer[written:ready]); err != nil {
			return err
		}
		filled = copy(buffer, buffer[ready:filled])
		next -= ready
	}
}

func (s stream) write(data []byte) error {
	if len(data) == 0 {
		return nil
	}
	_, err := s.to.Write(data)
	return err
}
