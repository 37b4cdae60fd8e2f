package restore

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// Comes from: an interrupted restore. Does: describes in a short text, the mark, how far it came, and recognizes a
// later plan that can continue there. Goes to: restore.go.
//
// The sink may hold changes from beyond the mark. The later plan makes those again, so it must begin with all the
// objects of the earlier one.

// reached is the state of a restore between two steps.
type reached struct {
	steps int
	size  int64 // of the volume
}

// markFormat is the format of Plan.Mark: the steps done, the volume's size, the number of planned log segments, and the
// plan's fingerprint.
const markFormat = "%d,%d,%d,%x"

// Mark returns a short text that says how far Restore has got. Resume accepts it to continue an interrupted restore.
func (p *Plan) Mark() string {
	return fmt.Sprintf(markFormat, p.reached.steps, p.reached.size, len(p.segments), p.fingerprint(len(p.segments)))
}

// Resume makes Restore skip the steps of an earlier plan's mark, and reports whether it can. The sink must still hold
// all that the earlier plan wrote, and p must not end at an earlier record.
func (p *Plan) Resume(mark string) bool {
	at := p.parseMark(mark)
	if at.steps > 0 {
		p.reached = at
	}
	return at.steps > 0
}

// Rewind forgets the progress that Resume has set, so that Restore starts from the beginning.
func (p *Plan) Rewind() { p.reached = reached{} }

// StepsOf returns the number of steps that Resume would skip.
func (p *Plan) StepsOf(mark string) int { return p.parseMark(mark).steps }

// parseMark returns the progress that a result of Mark describes, or zero if this plan cannot continue from it.
func (p *Plan) parseMark(mark string) (at reached) {
	var parts int
	var sum uint64
	if _, err := fmt.Sscanf(mark, markFormat, &at.steps, &at.size, &parts, &sum); err != nil {
		return reached{}
	}
	if parts < 0 || parts > len(p.segments) || sum != p.fingerprint(parts) || at.steps <= 0 || at.steps > p.baseSteps()+parts {
		return reached{}
	}
	return at
}

// fingerprint identifies the base and the first n log segments.
func (p *Plan) fingerprint(n int) (sum uint64) {
	h := sha256.New()
	fmt.Fprintln(h, p.Archive.Volume, p.Base.ObjectName())
	h.Write(p.Base.Contents())
	for _, segment := range p.segments[:n] {
		fmt.Fprintln(h, segment.ObjectName())
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}
