package bubble

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/sim"
)

// strand isolates a machine together with an operator who follows its status advice literally, including
// every flag. The other servers continue with their own operator. A lost write or a second master means that
// the advice was wrong.
func (s *schedule) strand(m *machine, long time.Duration) {
	w, turn, said := s.w, 0, ""
	w.isolate(m, true)
	defer w.isolate(m, false)
	for end := time.Now().Add(long); time.Now().Before(end); time.Sleep(peerTimeout / 2) {
		st, ok := m.status()
		v, answers := m.replicaStatus()
		if !ok || !answers || st.Next == "" || st.Next != said {
			said = st.Next
			continue
		}
		said = ""
		turn++
		list := sim.Here(v.Next)
		w.tracef("who is cut off with %s reads: %s, %s; next: %s", m.name, st.State, st.Reason, st.Next)
		s.hit("obeyed where cut off", 1)
		if k := turn % (len(list) + 1); k < len(list) {
			s.op.literally(m, &list[k])
		} else if sim.Restarts(&v) {
			m.crash(100)
			s.op.restart(m)
		}
	}
}

// literally gives a command as it is advised.
func (o *operator) literally(m *machine, a *health.Advice) {
	o.mu.Lock()
	busy := len(o.keepOff) > 0 // somebody is just asserting that nobody else takes over
	o.until = time.Now().Add(10 * peerTimeout)
	o.mu.Unlock()
	switch {
	case busy:
	case a.Do == health.DoPromote:
		o.run(m, "promote", client.PromoteRequest{OldMasterDead: slices.Contains(a.Flags, "--old-master-dead"), AcceptLoss: slices.Contains(a.Flags, "--accept-loss")}, nil)
	case a.Do == health.DoForget:
		o.run(m, "forget", client.ForgetRequest{Server: a.Servers[0].String(), NoMajority: slices.Contains(a.Flags, "--no-majority")}, nil)
	}
}
