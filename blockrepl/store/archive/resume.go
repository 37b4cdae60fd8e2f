package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// Comes from: an interrupted restore. Does: describes how far it came, and recognizes a later plan that can continue
// there. Goes to: restore.go.
//
// The sink may hold changes from beyond the mark. The later plan makes those again, so it must begin with all the
// objects of the earlier one.

// reached is the state of a restore between two steps.
type reached struct {
	steps int
	size  int64 // of the volume
}

// markFormat has the steps done, the volume's size, the number of planned parts, and their fingerprint.
const markFormat = "%d,%d,%d,%x"

// Mark describes the steps that Restore has passed to its sink, in a short word.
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

// Rewind undoes Resume.
func (p *Plan) Rewind() { p.reached = reached{} }

// StepsOf returns the number of steps that Resume would skip.
func (p *Plan) StepsOf(mark string) int { return p.parseMark(mark).steps }

// parseMark returns zero unless the plan can continue at the mark.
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

// fingerprint identifies the base and the first n parts.
func (p *Plan) fingerprint(n int) (sum uint64) {
	h := sha256.New()
	fmt.Fprintln(h, p.a.Volume, p.Base.name())
	for _, c := range p.Base.chunks { // two senders may have stored a base under one name
		h.Write(c.sum[:])
	}
	for _, l := range p.Base.Layers {
		h.Write(l.Directory[:])
	}
	for _, segment := range p.segments[:n] {
		fmt.Fprintln(h, segment.name())
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}
