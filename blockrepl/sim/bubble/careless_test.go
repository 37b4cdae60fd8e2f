package bubble

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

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
	o.wg.Go(func() { o.withConsent(m, "promote", client.PromoteRequest{AcceptLoss: true, OldMasterDead: dead}) })
}

// lie promotes m and asserts that the old master is dead, without a look.
func (o *operator) lie(m *machine) {
	o.rash()
	o.run(m, "promote", client.PromoteRequest{OldMasterDead: true}, nil)
}

// resolve chooses m's side. It adds --accept-loss only if the refusal names snapshots.
func (o *operator) resolve(m *machine) {
	o.rash()
	o.wg.Go(func() {
		q := client.ResolveRequest{Keep: m.name, Disconnect: true}
		err := m.command("resolve", q, nil)
		o.w.tracef("operator: resolve at %s: %v", m.name, err)
		if e, ok := errors.AsType[*client.CommandError](err); ok && e.Loss != "" {
			q.AcceptLoss = true
			o.withConsent(m, "resolve", q)
		}
	})
}

// insist follows the advice of status in the calm, with the flags that the answers ask for,
// since nobody else will do it.
func (o *operator) insist(m *machine) {
	o.tried[m]++
	n := o.tried[m]
	if o.barred(m) && n <= 3 {
		return
	}
	if n > 2 {
		o.acceptLoss(m, true)
		return
	}
	o.run(m, "promote", client.PromoteRequest{OldMasterDead: n > 1}, nil)
}

// consent is a command with --accept-loss that was not refused. It makes one server's data the volume. So it gives up the
// snapshots which that server lacks, and those that the overruled servers take until they have learned of it.
type consent struct {
	kept   []string  // the snapshots that the server had before the command
	united time.Time // when all servers were next seen under one master, or zero
}

// withConsent gives a command that has --accept-loss.
func (o *operator) withConsent(m *machine, what string, body any) {
	c, p := new(consent), m.process()
	if !p.use(func(context.Context) {
		if v := p.srv.Volume(volumeName); v != nil {
			for _, b := range v.PointInTime().Snapshots() {
				c.kept = append(c.kept, b.Name)
			}
		}
	}) {
		return
	}
	o.w.tracef("operator: %s at %s %+v, which has the snapshots %v", what, m.name, body, c.kept)
	err := m.command(what, body, nil)
	o.w.tracef("operator: %s at %s: %v", what, m.name, err)
	if !client.IsRefusal(err) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.consents = append(o.consents, c)
	}
}

// endConsents limits the consents to the snapshots so far, if no server can still be on an overruled side.
func (o *operator) endConsents() {
	o.mu.Lock()
	open := slices.DeleteFunc(slices.Clone(o.consents), func(c *consent) bool { return !c.united.IsZero() })
	o.mu.Unlock()
	if len(open) == 0 || !o.w.united() {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range open {
		c.united = time.Now()
	}
}

// gaveUp reports whether the operator has accepted the loss of a snapshot.
func (o *operator) gaveUp(b askedSnapshot) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.consents, func(c *consent) bool {
		return !slices.Contains(c.kept, b.name) && (c.united.IsZero() || b.at.Before(c.united))
	})
}
