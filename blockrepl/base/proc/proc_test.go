package proc

import (
	"context"
	"errors"
	"os/exec"
	"testing"
)

func TestProcessIsFoundUntilItEnds(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sleep", "1000")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p, err := Open(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	rebooted, reused := p.ID, p.ID
	rebooted.Boot = "another"
	reused.Birth--
	for _, id := range []ID{rebooted, reused} {
		if _, err := Find(id); !errors.Is(err, ErrEnded) {
			t.Errorf("%+v: got %v, want ErrEnded", id, err)
		}
	}
	again, err := Find(p.ID)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if again.Wait(ctx) == nil || p.Ended() {
		t.Error("a running process counts as ended")
	}
	if err := errors.Join(cmd.Process.Kill(), p.Wait(t.Context())); err != nil || !p.Ended() {
		t.Errorf("a killed process that is not reaped counts as running: %v", err)
	}
	_ = cmd.Wait() // reports the signal
	if _, err := Find(p.ID); !errors.Is(err, ErrEnded) {
		t.Errorf("got %v, want ErrEnded", err)
	}
}
