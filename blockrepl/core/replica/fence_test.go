package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// A slave may not know of the bar when its client connects, and then forwards the attach record.
func TestMasterRefusesABarredClientOfASlave(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	a.mustComplete(a.write(a.open("vm1", 0), 0, "first"))
	a.visit(c, "vm2")
	op := b.write(b.open("vm1", 0), 0, "stale")
	c.pass(50 * time.Millisecond)
	if ok, err := b.completed(op); !ok || !errors.Is(err, ErrHeld) {
		t.Errorf("completed %v with %v, want ErrHeld", ok, err)
	}
}
