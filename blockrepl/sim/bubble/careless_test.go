package bubble

import "github.com/blockrepl/blockrepl/blockrepl/client"

// The actions of a careless operator.

// rash notes that the command to come may lose writes.
func (o *operator) rash() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.wild {
		o.wild = true
		o.w.history.lose()
	}
}

func (o *operator) isWild() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.wild
}

// sober ends it: from now on the operator follows the advice of status carefully.
func (o *operator) sober() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wild = false
	clear(o.warned)
}

// acceptLoss promotes m regardless of the other servers' data.
func (o *operator) acceptLoss(m *machine, dead bool) {
	o.rash()
	o.run(m, "promote", client.PromoteRequest{AcceptLoss: true, OldMasterDead: dead}, nil)
}

// lie promotes m and asserts that the old master is dead, without a look.
func (o *operator) lie(m *machine) {
	o.rash()
	o.run(m, "promote", client.PromoteRequest{OldMasterDead: true}, nil)
}

// resolve chooses m's side.
func (o *operator) resolve(m *machine) {
	o.rash()
	o.run(m, "resolve", client.ResolveRequest{Keep: m.name, Force: true}, nil)
}

// insist follows the advice of status in the calm, with the flags that the answers ask for,
// since nobody else will do it.
func (o *operator) insist(m *machine) {
	o.tried[m]++
	n := o.tried[m]
	if o.barred(m) && n <= 3 {
		return
	}
	o.run(m, "promote", client.PromoteRequest{OldMasterDead: n > 1, AcceptLoss: n > 2}, nil)
}
