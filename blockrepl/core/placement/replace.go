package placement

import (
	"errors"
	"math/rand/v2"
	"slices"
)

// Leaver is the member to replace.
type Leaver struct {
	ID string
	// Lost is set for a copy that is out of sync and not expected back. It may swap roles with a witness.
	Lost bool
	// Votes is set if the leaving member can still vote during the move. Only then may a witness move to another server
	// to make room for the copy.
	Votes bool
	// Heal is set if the move restores lost redundancy. The new copy may then exceed its disk's overcommit limit.
	Heal bool
}

// Step is the next change of a volume's members. To takes the role of From.
type Step struct{ From, To string }

// Replace returns the next step toward replacing the member m. In order of preference:
//
//  1. Another server takes the member's place.
//  2. If only a witness's server can hold the copy, the witness moves to another server, which frees the first.
//  3. Failing that, the witness and a lost copy swap roles. The step's To is then a member.
//  4. The same three steps, now including the servers that have Server.Avoid set.
func (v *Volume) Replace(servers []Server, m Leaver, rng *rand.Rand) (Step, error) {
	trusted := slices.Clone(servers)
	for i := range trusted {
		if trusted[i].Avoid {
			trusted[i].Unfit = "avoided"
		}
	}
	if step, err := v.replace(trusted, m, rng); err == nil || errors.Is(err, ErrBusy) {
		return step, err
	}
	return v.replace(servers, m, rng)
}

// Replaceable returns an error if no server could replace the member m, even if no server were busy and the volume held
// no data.
func (v Volume) Replaceable(servers []Server, m Leaver) error {
	v.DataBytes = 0
	_, err := v.replace(withNoneBusy(servers), m, rand.New(rand.NewPCG(0, 0))) // the draw does not affect the error
	return err
}

func (v *Volume) replace(servers []Server, m Leaver, rng *rand.Rand) (Step, error) {
	q := v.Replacing(m.ID)
	q.Heal = m.Heal
	to, err := Choose(servers, q, rng)
	var none *NoServerError
	if !errors.As(err, &none) || q.Witness {
		return Step{m.ID, to}, err
	}
	for _, id := range v.Witnesses {
		w := Find(servers, id)
		if w == nil {
			continue
		}
		asCopy := q
		asCopy.Members = without(q.Members, id)
		if why := asCopy.rejects(w, asCopy.staying(servers)); why != "" {
			none.reject(&asCopy, w, why, asCopy.staying(servers))
			continue
		}
		aside := v.Replacing(id)
		aside.Leaving = m.ID // the witness's zone and rack still count, because its server gets the copy
		switch to, err := Choose(servers, aside, rng); {
		case m.Votes && (err == nil || errors.Is(err, ErrBusy)):
			return Step{id, to}, err
		case m.Lost && w.Busy:
			return Step{}, ErrBusy
		case m.Lost:
			return Step{m.ID, id}, nil
		}
		none.reasons.add("needed as the witness", id)
	}
	return Step{}, none
}

func without(ids []string, id string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(o string) bool { return o == id })
}
