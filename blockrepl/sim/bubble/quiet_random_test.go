package bubble

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const quietRounds = 16

// TestQuietClients gives one volume to one VM after another. Like QEMU, a VM notices the end of its connection only with
// its next request, which may come after every timer has run out. Until the VM leaves, the volume must be in use and must
// accept its writes. Once the VM has lost the volume, none of its writes may land, not even in the next volume of the name.
func TestQuietClients(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		f.mustRun("a", "snapshot create vol@empty")
		q := &quietTrial{fixedNames: f, sizeKiB: 1 << 10}
		ends := []func(*quietVM){(*quietVM).shutDown, (*quietVM).loseToTakeover, (*quietVM).loseToRollback, (*quietVM).loseToNamesake, (*quietVM).loseToRelease}
		for round := 0; round < quietRounds && !f.hasFailed(); round++ {
			f.tracef("--- round %d", round)
			vm := q.start()
			for range 1 + f.rng.IntN(3) {
				vm.live()
			}
			ends[round%len(ends)](vm)
		}
	})
}

// quietTrial is the state of TestQuietClients.
type quietTrial struct {
	fixedNames
	sizeKiB int // of the last resize
}

// quietVM is one run of QEMU, which always connects to the same server.
type quietVM struct {
	*quietTrial
	server, options string
	conn            *line // its server may have closed it
	wrote           bool
}

func (q *quietTrial) anyServer() string { return q.machines[q.rng.IntN(len(q.machines))].name }

// start starts a VM under a name that earlier ones have had. Only a VM with a token uses the volume before it writes.
func (q *quietTrial) start() *quietVM {
	name := fmt.Sprint("vm", q.rng.IntN(2))
	q.mustRun("a", "volume admit vol "+name)
	token := fmt.Sprint("&reconnects&token=", 10*(q.hosts+1))
	more := []string{"", "&reconnects", token, token}[q.rng.IntN(4)]
	vm := &quietVM{quietTrial: q, server: q.anyServer(), options: "client=" + name + more}
	q.tracef("--- %v starts", vm)
	vm.conn = q.connect(qemu, vm.server, vm.options)
	if more != token {
		vm.mustWrite()
	}
	return vm
}

func (vm *quietVM) String() string { return vm.options + " at " + vm.server }

// request sends r, and sends it again on a new connection if the old one has ended.
func (vm *quietVM) request(r *nbdclient.Request) error {
	again := *r
	err := vm.conn.do(r, time.Minute)
	if _, replied := errors.AsType[*nbdclient.ReplyError](err); err == nil || replied {
		return err
	}
	vm.conn.drop()
	next := vm.dial(vm.server)
	if err := next.open(qemu, vm.options); err != nil {
		next.drop()
		return err
	}
	vm.conn = next
	return next.do(&again, time.Minute)
}

func (vm *quietVM) mustWrite() {
	if err := vm.request(vm.nextWrite()); err != nil {
		vm.fatalf("%v has the volume, and cannot write: %v", vm, err)
	}
	vm.wrote = true
}

// disturb does something that may end the VM's connection or its tunnel, and then waits, at times beyond all timers.
func (vm *quietVM) disturb() {
	master := vm.machineOf(vm.lead("vol").Self)
	var struck []*machine
	switch vm.rng.IntN(7) {
	case 0, 1:
		struck = append(struck, vm.host(vm.server))
	case 2:
		struck = append(struck, master)
	case 3:
		struck = vm.machines
	case 4:
		vm.sizeKiB += 64
		vm.mustRun(vm.server, fmt.Sprintf("volume resize vol %dKiB --reconnect", vm.sizeKiB))
	case 5:
		vm.mustRun("a", "volume promote vol --server "+vm.holders()[vm.rng.IntN(vm.servers)].name)
	case 6:
		vm.net.reset(vm.server, master.name)
	}
	for _, m := range struck {
		m.crash(100)
	}
	time.Sleep(time.Duration(vm.rng.Int64N(int64(5 * peerTimeout))))
	for _, m := range struck {
		if err := m.boot(); err != nil {
			vm.fatalf("start %s: %v", m.name, err)
		}
	}
	time.Sleep(30 * time.Second)
	if vm.chance(0.1) {
		time.Sleep(11 * time.Minute)
	}
}

// live leaves the VM quiet during a disturbance, and checks that it still has the volume.
func (vm *quietVM) live() {
	vm.disturb()
	vm.wantInUse(true, vm.String()+" is quiet")
	if vm.wrote {
		vm.wantRivalsKeptOut()
	}
	if vm.chance(0.4) {
		vm.mustWrite()
	}
}

func (vm *quietVM) wantRivalsKeptOut() {
	rival := vm.connect(kernelDriver, vm.anyServer(), "client=rival")
	if !rival.Export.ReadOnly() {
		vm.errorf("another client may write while %v is quiet", vm)
	}
	rival.end()
}

func (vm *quietVM) shutDown() {
	vm.mustWrite()
	vm.conn.end()
	time.Sleep(30 * time.Second)
	vm.wantInUse(false, vm.String()+" has left")
}

func (vm *quietVM) loseToTakeover() {
	vm.connect(kernelDriver, vm.anyServer(), "client=other&takeover").write().end()
	vm.wantShutOut(vm.writes)
}

func (vm *quietVM) loseToRelease() {
	vm.mustWrite()
	if _, err := vm.host(vm.anyServer()).admin().Release(vm.ctx, "vol", client.ReleaseRequest{}); client.CauseOf(err) != client.CauseInUse {
		vm.errorf("the release of the connected %v: got %v, want a refusal", vm, err)
	}
	vm.mustRun(vm.anyServer(), "volume release vol --disconnect --dry-run")
	vm.mustWrite()
	vm.mustRun(vm.anyServer(), "volume release vol --disconnect")
	vm.wantShutOut(vm.writes)
}

func (vm *quietVM) loseToRollback() {
	vm.mustRun(vm.anyServer(), "snapshot rollback vol@empty --yes --disconnect")
	vm.wantShutOut(0)
}

func (vm *quietVM) loseToNamesake() {
	vm.mustRun(vm.anyServer(), "volume remove vol --yes --disconnect")
	vm.mustRun("a", "volume create vol 1MiB --servers a,b,c")
	vm.mustRun("a", "snapshot create vol@empty")
	vm.wantShutOut(0)
}

// wantShutOut wakes a VM that has lost its volume, and then kills it. The volume must still hold the write want.
func (vm *quietVM) wantShutOut(want uint64) {
	time.Sleep(10 * peerTimeout)
	if vm.chance(0.5) {
		vm.disturb()
	}
	if vm.request(vm.nextWrite()) == nil {
		vm.errorf("%v has lost the volume, and its write is acknowledged", vm)
	}
	vm.conn.drop()
	time.Sleep(30 * time.Second)
	if got := vm.look(vm.machines[0]); got != want {
		vm.errorf("%v has lost the volume: got write %d, want %d", vm, got, want)
	}
	vm.wantInUse(false, vm.String()+" has lost the volume")
}
