package bubble

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const secondStartRounds = 12

// TestSecondStarts starts a running VM again, by mistake or as the target of a migration, and disturbs the servers between
// all steps. A start that has read before the first VM's last write must never write, and must cost that VM nothing. A
// target, which reads only the first sector until its source has stopped, must always write.
func TestSecondStarts(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		q := &quietTrial{fixedNames: f, sizeKiB: 1 << 10}
		running := q.startNamesake()
		running.mustWrite()
		for round := 0; round < secondStartRounds && !f.hasFailed(); round++ {
			f.tracef("--- round %d", round)
			if round%2 == 0 {
				running.surviveSecondStart()
			} else {
				running = running.migrate()
			}
		}
	})
}

// startNamesake starts the VM with a new token. Like QEMU, it reads the first sector at once.
func (q *quietTrial) startNamesake() *quietVM {
	vm := &quietVM{quietTrial: q, server: q.anyServer(), options: fmt.Sprint("client=vm&reconnects&token=", 10*(q.hosts+1))}
	q.tracef("--- %v starts", vm)
	vm.conn = q.connect(qemu, vm.server, vm.options)
	vm.mustRead(0)
	return vm
}

func (vm *quietVM) mustRead(at int64) {
	if err := vm.request(&nbdclient.Request{Cmd: nbdclient.Read, Off: at * sector, Len: sector, Data: make([]byte, sector)}); err != nil {
		vm.fatalf("%v cannot read: %v", vm, err)
	}
}

// inTurn takes the steps, and at times disturbs one of the VMs before a step.
func (q *quietTrial) inTurn(vms []*quietVM, steps ...func()) {
	for _, step := range steps {
		if q.chance(0.4) {
			vms[q.rng.IntN(len(vms))].disturb()
		}
		step()
	}
}

func (vm *quietVM) surviveSecondStart() {
	second := vm.startNamesake()
	read := func() { second.mustRead(1) }
	vm.inTurn([]*quietVM{vm, second}, read, vm.mustWrite, read, second.wantOutdated, second.wantOutdated, vm.mustWrite)
	second.mustRead(1) // so that it has a connection for its goodbye
	second.conn.end()
}

func (vm *quietVM) wantOutdated() {
	want := vm.look(vm.machines[0])
	err := vm.request(vm.nextWrite())
	if _, replied := errors.AsType[*nbdclient.ReplyError](err); !replied {
		vm.errorf("%v has an outdated view, and its write gets %v; want an error reply", vm, err)
	}
	if got := vm.look(vm.machines[0]); got != want {
		vm.errorf("%v has an outdated view: got write %d, want %d", vm, got, want)
	}
}

// migrate returns the target. The source exits only after the target has begun to read.
func (vm *quietVM) migrate() *quietVM {
	target := vm.startNamesake()
	exit := func() {
		vm.mustRead(1)
		vm.conn.end()
		time.Sleep(30 * time.Second)
	}
	vm.inTurn([]*quietVM{vm, target}, vm.mustWrite, func() { target.mustRead(1) }, exit, target.wantRivalsKeptOut, target.mustWrite)
	return target
}
