package wire

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Packed is the body of an Append, compressed with zstd. Its records thus arrive exactly as they are stored. Small records
// gain most, because each has only s2, and knows nothing of the others.
type Packed struct {
	Length uint32 // of the body
	Data   []byte
}

// Pack returns a Packed in place of a, if that pays on a link where bytes wait for so long.
func Pack(a *Append, wait time.Duration) Message {
	n := 0
	for _, rec := range a.Records {
		n += len(rec.Raw)
	}
	if record.CodecFor(wait, n) != record.CodecZstd {
		return a
	}
	if body, err := Encode(nil, a); err == nil && len(body) <= record.MaxPayload {
		if codec, stored := record.PackUpTo(body, record.CodecZstd); codec == record.CodecZstd {
			return &Packed{uint32(len(body)), stored}
		}
	}
	return a
}

// Unpack returns the Append, and verifies its records.
func (m *Packed) Unpack() (Message, error) {
	body, err := record.Unpack(nil, record.CodecZstd, m.Data, int(m.Length))
	if err != nil {
		return nil, err
	}
	return Decode(TypeAppend, body)
}
