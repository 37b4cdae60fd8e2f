package iscsi

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	deviceVariable = "BLOCKREPL_TEST_ISCSI_DEVICE" // makes the test binary a gateway
	stateFile      = "/run/state"
	faultFile      = "/run/fault" // says what happens at the next Store
)

func TestMain(m *testing.M) {
	if device := os.Getenv(deviceVariable); device != "" {
		_, err := New(quiet).Start(context.Background(), export.Request{Share: testShare(), Device: device, Dir: "/run/vm1", State: faultyState{}})
		fmt.Println("started:", err)
		_, _ = io.Copy(io.Discard, os.Stdin)
		return
	}
	m.Run()
}

// faultyState is the State of a gateway in a process of its own.
type faultyState struct{}

func (faultyState) Load(context.Context) ([]byte, error) { return os.ReadFile(stateFile) }

func (faultyState) Store(_ context.Context, data []byte) error {
	text, _ := os.ReadFile(faultFile)
	fault := string(text)
	if fault == "" || fault == "is killed after the store" {
		if err := os.WriteFile(stateFile, data, 0o600); err != nil || fault == "" {
			return err
		}
	}
	_ = os.Remove(faultFile)
	fmt.Println("fault")
	switch fault {
	case "cannot store":
		return errors.New("the volume is lost")
	case "hangs":
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	default:
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	select {}
}

// gatewayProcess is a gateway that can be killed.
type gatewayProcess struct {
	cmd    *exec.Cmd
	output *bufio.Reader
}

func (r *rig) startProcess() gatewayProcess {
	r.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), deviceVariable+"="+r.device)
	cmd.Stderr = os.Stderr
	_, err := cmd.StdinPipe()
	must(r, err)
	output, err := cmd.StdoutPipe()
	must(r, errors.Join(err, cmd.Start()))
	p := gatewayProcess{cmd: cmd, output: bufio.NewReader(output)}
	p.expect(r, "started: <nil>")
	return p
}

func (p gatewayProcess) expect(t testing.TB, want string) {
	t.Helper()
	if got, err := p.output.ReadString('\n'); got != want+"\n" {
		t.Fatalf("the gateway said %q, %v, want %q", got, err, want)
	}
}

// replace kills the gateway, cleans up after it, and starts the next.
func (r *rig) replace(p gatewayProcess) gatewayProcess {
	r.Helper()
	_ = p.cmd.Process.Kill() // it may be dead already
	_ = p.cmd.Wait()
	r.withdraw()
	return r.startProcess()
}

func TestKernelReservationsSurviveACrashAtAnyPoint(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		must(r, os.WriteFile(stateFile, nil, 0o600))
		process := r.startProcess()
		r.addAddress()
		r.startInitiator()
		a := r.login(alice)
		r.digests = true
		b := r.login(bob)
		r.want("cat "+r.session(bob)+"/device/connection*/iscsi_connection/*/*_digest", "^1\n1$")
		r.Shell("sg_persist -n -o --register -S a %s", a)
		// Each step leads from the reservations of the step before to its own.
		steps := []struct{ command, after string }{
			{"--register -S b " + b, "0xa 0xb"},
			{"--reserve -K a -T 5 " + a, "0xa 0xb held by 0xa"},
			{"--preempt-abort -K b -S a -T 5 " + b, "0xb held by 0xb"},
			{"--release -K b -T 5 " + b, "0xb"},
			{"--clear -K b " + b, ""},
		}
		before := "0xa"
		for _, step := range steps {
			saved, err := os.ReadFile(stateFile)
			must(r, err)
			for _, fault := range []string{"is killed before the store", "cannot store", "hangs", "is killed after the store"} {
				r.wantReservations(b, before)
				r.awaitReady(a)
				must(r, os.WriteFile(faultFile, []byte(fault), 0o600))
				command := exec.Command("sg_persist", strings.Fields("-v -n -o "+step.command)...)
				var output strings.Builder
				command.Stdout = &output
				command.Stderr = &output
				must(r, command.Start())
				process.expect(r, "fault")
				process = r.replace(process)
				// sg_persist 1.46 reports success if the connection breaks, and only its verbose output tells the truth.
				err := command.Wait()
				acknowledged := err == nil && !strings.Contains(output.String(), "DID_TRANSPORT_")

				got := r.reservationsSeenBy(b)
				mustHold := acknowledged || fault == "is killed after the store"
				if got != step.after && (mustHold || got != before) {
					r.Fatalf("%s while the gateway %s: acknowledged is %v, and got %q, want %q\n%s",
						step.command, fault, acknowledged, got, step.after, &output)
				}
				if got != before && fault != "is killed after the store" {
					must(r, os.WriteFile(stateFile, saved, 0o600))
					process = r.replace(process)
				}
			}
			before = step.after
			if step.after == "0xb held by 0xb" && (writes(a) || !writes(b)) {
				r.Fatal("the preempted initiator can write, or the holder cannot")
			}
		}
	})
}

// PREEMPT AND ABORT changes the reservations at once, but LIO writes its file only after the aborted requests have ended.
func TestKernelShowsNoPreemptionBeforeItIsStored(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		const carol = "iqn.2026-01.test.client:carol"
		r.share.Initiators = append(r.share.Initiators, carol)
		r.useDeviceThatCanHang()
		r.start()
		r.addAddress()
		r.startInitiator()
		a := r.login(alice)
		b := r.login(bob)
		c := r.login(carol)
		r.Shell("sg_persist -n -o --register -S a %[1]s; sg_persist -n -o --reserve -K a -T 5 %[1]s; sg_persist -n -o --register -S b %s", a, b)
		r.Shell("dmsetup suspend --noudevsync --nolockfs volume; dd if=/dev/zero of=%s bs=4096 count=1 oflag=direct >/dev/null 2>&1 &", a)
		r.awaitHangingRequest()
		preempt := exec.Command("sg_persist", "-n", "-o", "--preempt-abort", "-K", "b", "-S", "a", "-T", "5", b)
		must(r, preempt.Start())
		r.await("the preemption", func() bool { return succeeds("grep -q %s %s", bob, backstoreOf(testSerial).path("pr/res_holder")) })

		r.Shell("(sleep 1; dmsetup resume --noudevsync volume) >/dev/null 2>&1 &")
		seen := r.Shell("sg_persist -n -r %s || true", c)
		if stored := r.state.reservations(r); strings.Contains(seen, "Key=0xb") && stored.holder().Initiator != bob {
			r.Fatalf("carol has read %q, but a crash would bring back %v", seen, stored)
		}
		must(r, preempt.Wait())
		r.wantReservations(c, "0xb held by 0xb")
		must(r, r.running.Check())
	})
}

func TestKernelKeepsMoreRegistrationsThanConfigfsShows(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		var want reservations
		for i := range 100 {
			want = append(want, registration{Initiator: alice, ISID: fmt.Sprintf("4000013700%02x", i), Key: uint64(i + 1), AllPorts: i%2 == 0})
		}
		must(r, storeReservations(r.Context(), r.state, testSerial, want))
		r.start()
		r.addAddress()
		r.startInitiator()
		b := r.login(bob)
		r.Shell("sg_persist -n -o --register -S bbb %[1]s; sg_persist -n -o --reserve -K bbb -T 6 %[1]s; sg_persist -n -o --preempt -K bbb -S 64 -T 6 %[1]s", b)
		got := r.state.reservations(r)
		if len(got) != 100 || !slices.Equal(got[:99], want[:99]) || got[99].Key != 0xbbb || got[99].Holds != 6 {
			r.Fatalf("stored %v, want 99 of alice's registrations, and bob's reservation", got)
		}
		r.Logf("%d registrations take %d bytes", len(got), len(r.state.data))

		r.share.Initiators = []string{alice}
		r.update()
		if got := r.state.reservations(r); !slices.Equal(got, want[:99]) {
			r.Fatalf("stored %v, want only alice's registrations", got)
		}
	})
}
