package repair

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Ballot is one copy's version of a block.
type Ballot struct {
	Server    record.ServerID
	Condition Condition // Missing for a copy that did not answer
	Hash      uint64    // of the block's bytes
	// Origin is the server from which this copy took its blocks that have no checksum, or zero.
	Origin record.ServerID
}

// Choice is the operator's instruction on which copy wins when the copies of a block differ. The zero value names no
// copy.
type Choice struct {
	Server record.ServerID // this server's content wins a vote that is undecided
	Always bool            // Server's content wins even against a majority
}

// Outcome is the result of a vote.
type Outcome uint8

// The outcomes.
const (
	Open      Outcome = iota // no two copies differ, but too few have voted
	Decided                  // the winner's content is right
	Undecided                // the copies differ, and a person must choose
)

// Vote decides which content of one block is right, given a ballot from each copy. The winner is an index into ballots.
func Vote(ballots []Ballot, choice Choice) (outcome Outcome, winner int) {
	chosen := slices.IndexFunc(ballots, func(b Ballot) bool { return b.Server == choice.Server && !b.Condition.Damaged() })
	if chosen >= 0 && choice.Always {
		return Decided, chosen
	}
	first := -1
	most := -1
	good := -1
	differ := false
	sumsDiffer := false
	for i, b := range ballots {
		if b.Condition.Damaged() {
			continue
		}
		if first < 0 {
			first = i
		}
		differ = differ || b.Hash != ballots[first].Hash
		if most < 0 && hasMajority(ballots, b.Hash) {
			most = i
		}
		if b.Condition == Good {
			sumsDiffer = sumsDiffer || good >= 0 && b.Hash != ballots[good].Hash
			good = i
		}
	}
	switch vouched := good >= 0 && !sumsDiffer; {
	case vouched && (most < 0 || ballots[most].Hash == ballots[good].Hash):
		return Decided, good
	case !vouched && most >= 0:
		return Decided, most
	case chosen >= 0:
		return Decided, chosen
	case differ: // also if a majority without checksums differs from a copy that has one
		return Undecided, -1
	}
	return Open, -1
}

// hasMajority reports whether more than half of the copies have the content with that hash. A copy that merely repeats
// bytes that it took from its Origin without a checksum is not counted, unless all the copies that disagree came from
// that origin too.
func hasMajority(ballots []Ballot, hash uint64) bool {
	agrees := func(b Ballot) bool { return !b.Condition.Damaged() && b.Hash == hash }
	pro := 0
	contra := 0
	for _, b := range ballots {
		if !agrees(b) {
			contra++
			continue
		}
		repeats := b.Condition == Unchecked && slices.ContainsFunc(ballots, func(o Ballot) bool { return o.Server == b.Origin && agrees(o) })
		if !repeats || !slices.ContainsFunc(ballots, func(o Ballot) bool { return !agrees(o) && o.Origin != b.Origin }) {
			pro++
		}
	}
	return pro > contra || contra == 0
}
