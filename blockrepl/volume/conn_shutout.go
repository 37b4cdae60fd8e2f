package volume

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// A VM that has lost its volume hangs, or gets errors, while its hypervisor calls it running. Only the server that refuses
// it can tell the operator.

const (
	// shutOutFor is how long after its last attempt a client counts as trying. QEMU pauses for up to 16 s.
	shutOutFor = time.Minute
	// shutOutMax bounds the clients that count as trying. Further ones are only logged.
	shutOutMax = 16
)

// ShutOut is a client that may not write, and keeps trying.
type ShutOut struct {
	Identity, Host string
	Why            string // its first refusal

	token uint64
	last  replica.Time // its last attempt
}

func (s ShutOut) String() string {
	return fmt.Sprintf("client %s on %s may not write, and keeps trying: %s", s.Identity, s.Host, s.Why)
}

// shutOuts lists a volume's shut-out clients at this server. The zero value is empty.
type shutOuts struct {
	mu   sync.Mutex
	list []ShutOut
}

func (s ShutOut) isSameClient(o ShutOut) bool {
	return s.Identity == o.Identity && s.Host == o.Host && s.token == o.token
}

// add notes an attempt, and reports whether the client is new in the list.
func (ss *shutOuts) add(s ShutOut) (isNew bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.expireLocked(s.last)
	if i := slices.IndexFunc(ss.list, s.isSameClient); i >= 0 {
		ss.list[i].last = s.last
		return false
	}
	if len(ss.list) == shutOutMax {
		return false
	}
	ss.list = append(ss.list, s)
	return true
}

func (ss *shutOuts) remove(s ShutOut) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.list = slices.DeleteFunc(ss.list, s.isSameClient)
}

func (ss *shutOuts) trying(now replica.Time) []ShutOut {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.expireLocked(now)
	return slices.Clone(ss.list)
}

func (ss *shutOuts) expireLocked(now replica.Time) {
	ss.list = slices.DeleteFunc(ss.list, func(s ShutOut) bool { return now.Sub(s.last) >= shutOutFor })
}

// noteConnect judges the outcome of Connect. A door that resumes a client does so unasked, also for the idle source of a
// finished migration.
func (v *Volume) noteConnect(info *ClientInfo, err error) {
	refused := fault.Is[*OldTokenError](err) || fault.Is[*BarredError](err)
	if refused && !info.Resumed && !info.OnlyRead {
		v.noteShutOut(info, err)
	}
}

// noteAttach judges the outcome of Attach, which a door asks for before a client's first write.
func (v *Volume) noteAttach(info *ClientInfo, err error) {
	switch {
	case err == nil:
		v.shutOuts.remove(ShutOut{Identity: info.Identity, Host: info.Host, token: info.Token})
	case errors.Is(err, syscall.EPERM):
		v.noteShutOut(info, err)
	}
}

// noteShutOut reports a refused writer, unless that is a program which shows the refusal to its user and ends.
func (v *Volume) noteShutOut(info *ClientInfo, refusal error) {
	s := ShutOut{Identity: info.Identity, Host: info.Host, Why: refusal.Error(), token: info.Token, last: v.host.Clock()}
	if info.Stays && v.shutOuts.add(s) {
		v.emit(client.StateChange{Kind: client.EventShutOut, Warn: true, Text: s.String(),
			Args: map[string]string{"client": s.Identity, "host": s.Host, "reason": s.Why}})
	}
}
