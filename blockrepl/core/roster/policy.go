package roster

import "fmt"

// OnDegraded is the policy that applies when an in-sync server falls silent.
type OnDegraded uint8

// The policies. Zero is invalid.
const (
	Suspend  OnDegraded = 1 // writes block until the silent server returns or the operator excludes it
	Continue OnDegraded = 2 // the master excludes the silent server, even without a majority
	Majority OnDegraded = 3 // a majority excludes the silent server, or replaces it if it is the master
)

func (d OnDegraded) String() string {
	switch d {
	case Suspend:
		return "suspend"
	case Continue:
		return "continue"
	case Majority:
		return "majority"
	}
	return fmt.Sprintf("policy %d", uint8(d))
}

// ParseOnDegraded is the inverse of String.
func ParseOnDegraded(word string) (OnDegraded, error) {
	for d := Suspend; d <= Majority; d++ {
		if d.String() == word {
			return d, nil
		}
	}
	return 0, fmt.Errorf("on_degraded %q: want suspend, continue or majority", word)
}
