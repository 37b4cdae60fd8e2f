package resync

import (
	"bytes"
	"slices"
)

// verdict is the outcome of the vote on one block. Each sector has its own vote, so several fields may be set.
type verdict struct {
	better        []byte // our block with its outvoted sectors corrected; nil if it has none
	sourceDamaged bool   // the source is outvoted in a sector
	undecided     bool   // a differing sector has no majority
}

// vote is the block of one copy.
type vote struct {
	data     []byte
	outvoted bool // an earlier vote found the copy damaged in this block
}

// judge decides which side is damaged where ours and source differ. votes holds the block of each copy that
// votes, and absent counts the copies that should have voted but did not.
func judge(ours, source []byte, votes []vote, absent int) (v verdict) {
	for lo := 0; lo < len(ours); lo += voteBytes {
		hi := min(lo+voteBytes, len(ours))
		if bytes.Equal(ours[lo:hi], source[lo:hi]) {
			continue
		}
		right := majority(votes, lo, hi, absent)
		if right == nil {
			right = breakTie(votes, lo, hi)
		}
		if right == nil {
			v.undecided = true
			continue
		}
		v.sourceDamaged = v.sourceDamaged || !bytes.Equal(right, source[lo:hi])
		if !bytes.Equal(right, ours[lo:hi]) {
			if v.better == nil {
				v.better = bytes.Clone(ours)
			}
			copy(v.better[lo:], right)
		}
	}
	return v
}

// majority returns the content of [lo, hi) that has the most votes, or nil if there is a tie or if the absent
// copies could overturn the result. One vote alone decides nothing.
func majority(votes []vote, lo, hi, absent int) []byte {
	var best []byte
	most, second := 0, 0
	for _, v := range votes {
		n := 0
		for _, w := range votes {
			if bytes.Equal(v.data[lo:hi], w.data[lo:hi]) {
				n++
			}
		}
		switch {
		case n > most:
			best, most, second = v.data[lo:hi], n, most
		case !bytes.Equal(best, v.data[lo:hi]):
			second = max(second, n)
		}
	}
	if most < 2 || most == second || most < second+absent {
		return nil
	}
	return best
}

// breakTie lets an earlier verdict stand after the loss of a voter. If some copies were outvoted before, it
// returns the content of [lo, hi) on which all the others agree; otherwise nil.
func breakTie(votes []vote, lo, hi int) (right []byte) {
	if !slices.ContainsFunc(votes, func(v vote) bool { return v.outvoted }) {
		return nil
	}
	for _, v := range votes {
		switch {
		case v.outvoted:
		case right == nil:
			right = v.data[lo:hi]
		case !bytes.Equal(right, v.data[lo:hi]):
			return nil
		}
	}
	return right
}
