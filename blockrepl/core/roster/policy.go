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

// WithDefaultPolicy returns the options with the policy for a volume that has this many copies and witnesses, and notes
// that nobody chose it. The note names the policy, so a server that changes the policy without knowing of the note ends
// it too.
func (o Options) WithDefaultPolicy(voters int) Options {
	o.OnDegraded = defaultPolicy(voters)
	o.Settings = o.Settings.With(KeyDefaultPolicy, o.OnDegraded.String())
	return o
}

func defaultPolicy(voters int) OnDegraded {
	if voters >= 3 {
		return Majority
	}
	return Suspend
}

// ChosenPolicy returns the policy, or 0 if nobody chose it. The policy of a volume from before 0.7.0 counts as chosen,
// because those releases did not record it.
func (o *Options) ChosenPolicy() OnDegraded {
	if o.Settings.Get(KeyDefaultPolicy) == o.OnDegraded.String() {
		return 0
	}
	return o.OnDegraded
}

// PolicyLags reports whether nobody chose the policy, and the members call for another one.
func (r *Roster) PolicyLags() bool {
	return r.OnDegraded != defaultPolicy(r.Lasting()) && r.ChosenPolicy() == 0
}

// FitPolicy returns the roster with the policy that its members call for, unless a person chose the policy.
func (r Roster) FitPolicy() Roster {
	if r.PolicyLags() {
		r.Options = r.WithDefaultPolicy(r.Lasting())
	}
	return r
}
