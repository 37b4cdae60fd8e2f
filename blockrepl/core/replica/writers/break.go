package writers

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A break says that the content of a copy has changed without a record, or that a backup differs from the volume (rule
// E1). A base (full backup) from before a break may hold wrong blocks, so no later base inherits from it.

// breakReasonMax bounds the reason in the mark of a break, in bytes.
const breakReasonMax = 256

// Break returns the mark (control record) that declares a break. `journal show` displays why, which must not be empty.
func Break(why string) Command {
	return Command{Done: true, Break: why[:min(len(why), breakReasonMax)]}
}

// Breaks lists the record numbers of a volume's newest breaks, ascending. It is immutable.
type Breaks []record.Seq

// breaksMax bounds Breaks. Beyond it the oldest break is forgotten.
const breaksMax = 64

func (b Breaks) with(seq record.Seq) Breaks {
	return append(slices.Clip(b[max(0, len(b)+1-breaksMax):]), seq)
}

// Last returns the number of the newest break, or 0.
func (b Breaks) Last() record.Seq {
	if len(b) == 0 {
		return 0
	}
	return b[len(b)-1]
}

// Between reports whether a break lies in (after, upto].
func (b Breaks) Between(after, upto record.Seq) bool {
	return slices.ContainsFunc(b, func(seq record.Seq) bool { return after < seq && seq <= upto })
}
