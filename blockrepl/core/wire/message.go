package wire

import (
	"fmt"
	"strconv"
)

// coded is implemented for every Message in fields.go.
type coded interface {
	Message
	fields(*coder)
}

// makers has the function that makes an empty message of each type.
var makers = [1 << 8]func() coded{
	TypeStatusMessage: empty[StatusMessage],
	TypePrepare:       empty[Prepare],
	TypePromise:       empty[Promise],
	TypeJoin:          empty[Join],
	TypeJoined:        empty[Joined],
	TypeAppend:        empty[Append],
	TypeAck:           empty[Ack],
	TypeRequest:       empty[Request],
	TypeHeartbeat:     empty[Heartbeat],
	TypeHeartbeatAck:  empty[HeartbeatAck],
	TypeReadIndex:     empty[ReadIndex],
	TypeReadIndexOK:   empty[ReadIndexOK],
	TypeForward:       empty[Forward],
	TypeRefuse:        empty[Refuse],
	TypeStateUpdate:   empty[StateUpdate],
	TypeStateAck:      empty[StateAck],
	TypeHandover:      empty[Handover],
	TypeHandoverReady: empty[HandoverReady],
	TypeTakeOver:      empty[TakeOver],
	TypeQuery:         empty[Query],
	TypeHashQuery:     empty[HashQuery],
	TypeBlockQuery:    empty[BlockQuery],
	TypeExtentData:    empty[ExtentData],
	TypeLeaving:       empty[Leaving],
	TypeFetch:         empty[Fetch],
	TypeFetched:       empty[Fetched],
	TypeSizeQuery:     empty[SizeQuery],
	TypeSizeAnswer:    empty[SizeAnswer],
	TypeDisk:          empty[Disk],
	TypeZeroes:        empty[Zeroes],
	TypeIdle:          empty[Idle],
	TypeAsk:           empty[Ask],
	TypeAnswer:        empty[Answer],
	TypeClients:       empty[Clients],
	TypeAllowance:     empty[Allowance],
	TypeQuiet:         empty[Quiet],
	TypeBeat:          empty[Beat],
	TypeQuiesce:       empty[Quiesce],
	TypeHung:          empty[Hung],
	TypePassOn:        empty[PassOn],
	TypePassed:        empty[Passed],
	TypeDetour:        empty[Detour],
	TypeMissed:        empty[Missed],
	TypeJammed:        empty[Jammed],
	TypePacked:        empty[Packed],
	TypeQueued:        empty[Queued],
	TypeWaiting:       empty[Waiting],
}

func empty[M any]() coded { return any(new(M)).(coded) }

// newMessage returns an empty message of type t, or nil if t is unknown.
func newMessage(t Type) coded {
	if makers[t] == nil {
		return nil
	}
	return makers[t]()
}

// releasedNames has the names that two messages have in errors and in golden files.
var releasedNames = map[Type]string{TypeStatusMessage: "Greeting", TypeQuiesce: "Rest"}

// String returns the message's name.
func (t Type) String() string {
	if name, ok := releasedNames[t]; ok {
		return name
	}
	if m := newMessage(t); m != nil {
		return fmt.Sprintf("%T", m)[len("*wire."):]
	}
	return "type " + strconv.Itoa(int(t))
}

// Encode appends m's body to dst, including its records. Use a Writer to avoid copying the records. If m exceeds a
// bound of this package, Encode returns ErrTooLarge and the unchanged dst.
func Encode(dst []byte, m Message) ([]byte, error) {
	c := coder{enc: true, b: dst}
	if err := c.encode(m); err != nil {
		return dst, err
	}
	for _, r := range c.raws {
		c.b = append(c.b, r...)
	}
	return c.b, nil
}

// Decode decodes the body of a frame of type t. Any input yields a message or ErrCorrupt, and allocates at
// most a small multiple of len(b). Records, chunk data and the body of an Ask alias b, so the caller
// must not modify it afterwards.
func Decode(t Type, b []byte) (Message, error) {
	m, _, err := decode(t, b)
	return m, err
}

// encode appends the fields of m to c.b, and collects its records in c.raws. It fails if fields and records together
// exceed MaxBody.
func (c *coder) encode(m Message) error {
	k, ok := m.(coded)
	if !ok {
		panic(fmt.Sprintf("wire: bug: %T is no message", m))
	}
	start := len(c.b)
	raws := len(c.raws)
	c.head = -1
	k.fields(c)
	if c.head < 0 {
		c.head = len(c.b)
	}
	n := len(c.b) - start
	for _, r := range c.raws[raws:] {
		n += len(r)
	}
	if c.err == nil && n > MaxBody {
		c.fail("body", "%d bytes, at most %d are allowed", n, MaxBody)
	}
	if c.err != nil {
		return fmt.Errorf("encode %s: %w", m.messageType(), c.err)
	}
	return nil
}

// decode is like Decode, but also returns the length of the head, the part of the body before the records.
func decode(t Type, b []byte) (Message, int, error) { return decodeApart(t, b, nil) }

// decodeApart is like decode for a body in two pieces: the fields in b, and the records in records. If records is nil,
// b is the whole body.
func decodeApart(t Type, b, records []byte) (Message, int, error) {
	m := newMessage(t)
	if m == nil {
		return nil, 0, fmt.Errorf("decode message: %w: unknown %s", ErrCorrupt, t)
	}
	c := coder{b: b, apart: records, head: -1}
	m.fields(&c)
	if len(c.b) != 0 {
		c.fail("end", "%d bytes too many", len(c.b))
	}
	if c.err != nil {
		return nil, 0, fmt.Errorf("decode %s of %d bytes: %w", t, len(b)+len(records), c.err)
	}
	if c.head < 0 {
		c.head = len(b)
	}
	return m, c.head, nil
}
