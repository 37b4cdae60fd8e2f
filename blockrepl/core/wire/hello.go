package wire

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Nonce is random for each start of a server, even with a copied data directory. Equal nonces mean that a
// server has dialed itself.
type Nonce [16]byte

// Hello is the first message of each side.
type Hello struct {
	VersionMin, VersionMax uint16 // the range of protocol versions that the sender speaks
	Server                 record.ServerID
	Incarnation            record.Incarnation
	Nonce                  Nonce
	Cluster                string
	Software               string // the program's name, a space and its version
}

// Verdict is each side's answer to the other's Hello.
type Verdict struct {
	Cause   Cause  // CauseNone: accepted
	Version uint16 // when accepted: the version both will speak
	Reason  string // when refused, for the operator
}

// Cause is why a server was refused, on the wire.
type Cause uint8

// The causes. Numbers are never reused; one that is not known counts as CauseOther.
const (
	CauseNone        Cause = 0
	CauseOther       Cause = 1
	CauseCluster     Cause = 2
	CauseSameID      Cause = 3
	CauseUnknown     Cause = 4
	CauseVersion     Cause = 5
	CauseWrongServer Cause = 6
	CauseSelf        Cause = 7
)

// ErrNoPeer means that the other end is not a blockrepl server.
var ErrNoPeer = errors.New("not a blockrepl server")

// RefusedError reports that one side refused the other. Both sides get one.
type RefusedError struct {
	Peer   record.ServerID // the id that the other side gave in its Hello
	ByPeer bool            // false: this side refused
	Cause  Cause
	Reason string
}

// Error names the refusing side and the reason.
func (e *RefusedError) Error() string {
	if e.ByPeer {
		return fmt.Sprintf("server %q refused this server: %s", e.Peer, e.Reason)
	}
	return fmt.Sprintf("server %q refused: %s", e.Peer, e.Reason)
}

// Side is one side of a handshake: its Hello and the peers that it accepts.
type Side struct {
	Hello
	// Known lists the servers that this side accepts as peers.
	Known []record.ServerID
	// Expect is the server that was dialled. It is zero on the listening side, which accepts any server in Known.
	Expect record.ServerID
	// Admit, if set, can reject an otherwise valid peer with a RefusedError, which the peer receives in the
	// verdict.
	Admit func(theirs *Hello) error
}

// verdict applies Check and Admit to the peer's Hello.
func (s *Side) verdict(theirs *Hello) (version uint16, err error) {
	version, err = Check(s, theirs)
	if err == nil && s.Admit != nil {
		err = s.Admit(theirs)
	}
	return version, err
}

// Check returns the version to use with the peer, or a RefusedError. It is pure.
func Check(mine *Side, theirs *Hello) (version uint16, err error) {
	refuse := func(c Cause, format string, args ...any) (uint16, error) {
		return 0, &RefusedError{Peer: theirs.Server, Cause: c, Reason: fmt.Sprintf(format, args...)}
	}
	version = min(mine.VersionMax, theirs.VersionMax)
	switch {
	case theirs.VersionMax < min(mine.VersionMin, OldestVersion):
		return refuse(CauseVersion, "server %s (%s) is too old to run beside server %s (%s): upgrade all servers to %s first, or stop all servers once and upgrade them together",
			theirs.Server, theirs.Software, mine.Server, mine.Software, PreviousRelease)
	case version == 0 || version < max(mine.VersionMin, theirs.VersionMin):
		return refuse(CauseVersion, "server %s (%s) speaks protocol versions %d to %d, server %s (%s) speaks %d to %d; upgrade the older one",
			mine.Server, mine.Software, mine.VersionMin, mine.VersionMax,
			theirs.Server, theirs.Software, theirs.VersionMin, theirs.VersionMax)
	case theirs.Cluster != mine.Cluster:
		return refuse(CauseCluster, "server %s is of cluster %q, server %s is of cluster %q; check `cluster` and the addresses in both configurations",
			mine.Server, mine.Cluster, theirs.Server, theirs.Cluster)
	case theirs.Nonce == mine.Nonce:
		return refuse(CauseSelf, "server %s has reached itself; check the addresses of the other servers in its configuration", mine.Server)
	case theirs.Server == mine.Server:
		return refuse(CauseSameID, "two servers are called %s (data directories %s and %s); give one another id",
			mine.Server, mine.Incarnation, theirs.Incarnation)
	case !slices.Contains(mine.Known, theirs.Server):
		return refuse(CauseUnknown, "server %s is not in the configuration of server %s; if it was retired, stop it; otherwise add a [[server]] entry or correct its id",
			theirs.Server, mine.Server)
	case !mine.Expect.IsZero() && theirs.Server != mine.Expect:
		return refuse(CauseWrongServer, "server %s answers where server %s dialled %s; check the addresses in its configuration",
			theirs.Server, mine.Server, mine.Expect)
	}
	return version, nil
}

// Dial runs the dialer's handshake: Hello, their Hello, Verdict, their Verdict. The caller sets the deadline.
// Dial never reads ahead, so a Reader can continue on rw. It returns a RefusedError from either side,
// ErrNoPeer, ErrCorrupt, or rw's error.
func Dial(rw io.ReadWriter, mine *Side) (theirs Hello, version uint16, err error) {
	if err := writeHello(rw, &mine.Hello); err != nil {
		return Hello{}, 0, err
	}
	if theirs, err = readHello(rw); err != nil {
		return Hello{}, 0, err
	}
	version, refusal := mine.verdict(&theirs)
	if err := writeVerdict(rw, version, refusal); err != nil {
		return theirs, 0, errors.Join(refusal, err)
	}
	if refusal != nil {
		return theirs, 0, refusal
	}
	return theirs, version, readVerdict(rw, &theirs, version)
}

// Accept runs the listener's handshake: their Hello, Hello, their Verdict, Verdict. It sends nothing before a
// valid Hello.
func Accept(rw io.ReadWriter, mine *Side) (theirs Hello, version uint16, err error) {
	if theirs, err = readHello(rw); err != nil {
		return Hello{}, 0, err
	}
	if err := writeHello(rw, &mine.Hello); err != nil {
		return theirs, 0, err
	}
	// The dialer sends its Verdict before it reads ours. If both refuse, each reports its own reason, which
	// its operator can act on.
	version, refusal := mine.verdict(&theirs)
	byPeer := readVerdict(rw, &theirs, version)
	_, refused := errors.AsType[*RefusedError](byPeer)
	switch {
	case refused:
		return theirs, 0, cmp.Or(refusal, byPeer)
	case byPeer != nil:
		return theirs, 0, errors.Join(refusal, byPeer)
	}
	if err := writeVerdict(rw, version, refusal); err != nil {
		return theirs, 0, errors.Join(refusal, err)
	}
	return theirs, version, refusal
}

var (
	helloMagic   = [8]byte{'b', 'l', 'o', 'c', 'k', 'r', 'e', 'p'}
	verdictMagic = [8]byte{'b', 'r', 'v', 'e', 'r', 'd', 'i', 'c'}
)

func (h *Hello) fields(c *coder) {
	c.u16("version min", &h.VersionMin)
	c.u16("version max", &h.VersionMax)
	c.server("server", &h.Server)
	c.incarnation("incarnation", &h.Incarnation)
	c.fixed("nonce", h.Nonce[:])
	c.text("cluster", &h.Cluster, MaxName)
	c.text("software", &h.Software, MaxName)
}

func (v *Verdict) fields(c *coder) {
	c.u8("cause", (*uint8)(&v.Cause))
	c.u16("version", &v.Version)
	c.reason("reason", &v.Reason)
}

func writeHello(w io.Writer, h *Hello) error {
	c := coder{enc: true}
	h.fields(&c)
	if err := sendHandshake(w, helloMagic, &c); err != nil {
		return fmt.Errorf("send hello: %w", err)
	}
	return nil
}

func readHello(r io.Reader) (Hello, error) {
	var h Hello
	b, err := receiveHandshake(r, helloMagic)
	if err != nil {
		return h, fmt.Errorf("receive hello: %w", err)
	}
	c := coder{b: b}
	h.fields(&c)
	if h.Server.IsZero() {
		c.fail("server", "is none")
	}
	if c.err != nil {
		return Hello{}, fmt.Errorf("receive hello: %w", c.err)
	}
	return h, nil
}

func writeVerdict(w io.Writer, version uint16, refusal error) error {
	v := Verdict{Version: version}
	if r, ok := errors.AsType[*RefusedError](refusal); ok {
		v = Verdict{Cause: r.Cause, Reason: r.Reason}
	}
	c := coder{enc: true}
	v.fields(&c)
	if err := sendHandshake(w, verdictMagic, &c); err != nil {
		return fmt.Errorf("send verdict: %w", err)
	}
	return nil
}

// readVerdict returns nil if the peer accepts and chose the same version.
func readVerdict(r io.Reader, peer *Hello, version uint16) error {
	b, err := receiveHandshake(r, verdictMagic)
	if err != nil {
		return fmt.Errorf("receive verdict of server %s: %w", peer.Server, err)
	}
	var v Verdict
	c := coder{b: b}
	v.fields(&c)
	switch {
	case c.err != nil:
		return fmt.Errorf("receive verdict of server %s: %w", peer.Server, c.err)
	case v.Cause != CauseNone:
		return &RefusedError{Peer: peer.Server, ByPeer: true, Cause: v.Cause, Reason: v.Reason}
	case v.Version != version && version != 0: // A version of 0 means that this side refuses the peer anyway.
		return fmt.Errorf("receive verdict of server %s: %w: that server chose protocol version %d, the common one is %d",
			peer.Server, ErrCorrupt, v.Version, version)
	}
	return nil
}

// sendHandshake sends a Hello or a Verdict: the magic, the length, the fields that c has encoded, and a checksum of all
// these.
func sendHandshake(w io.Writer, magic [8]byte, c *coder) error {
	if c.err == nil && len(c.b) > maxHello {
		c.fail("greeting", "%d bytes, at most %d are allowed", len(c.b), maxHello)
	}
	if c.err != nil {
		return c.err
	}
	b := binary.LittleEndian.AppendUint32(append([]byte(nil), magic[:]...), uint32(len(c.b)))
	b = append(b, c.b...)
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	_, err := w.Write(b)
	return err
}

// receiveHandshake reads and verifies a Hello or a Verdict, and returns the bytes of its fields. Callers ignore
// trailing fields that later versions add.
func receiveHandshake(r io.Reader, magic [8]byte) ([]byte, error) {
	b := make([]byte, 12, 128)
	if n, err := io.ReadFull(r, b); err != nil {
		if n > 0 && [8]byte(b[:8]) != magic {
			return nil, fmt.Errorf("%w: it sent %q and closed", ErrNoPeer, b[:n])
		}
		return nil, fmt.Errorf("%d of %d bytes: %w", n, len(b), unexpected(err))
	}
	if [8]byte(b[:8]) != magic {
		return nil, fmt.Errorf("%w: it sent %q", ErrNoPeer, b[:8])
	}
	n := binary.LittleEndian.Uint32(b[8:])
	if n > maxHello {
		return nil, fmt.Errorf("%w: length %d, at most %d are allowed", ErrCorrupt, n, maxHello)
	}
	b = append(b, make([]byte, n+4)...)
	if got, err := io.ReadFull(r, b[12:]); err != nil {
		return nil, fmt.Errorf("%d of %d bytes: %w", 12+got, len(b), unexpected(err))
	}
	end := len(b) - 4
	if got, want := crc32.Checksum(b[:end], castagnoli), binary.LittleEndian.Uint32(b[end:]); got != want {
		return nil, fmt.Errorf("%w: sum is %08x, it says %08x", ErrCorrupt, got, want)
	}
	return b[12:end], nil
}
