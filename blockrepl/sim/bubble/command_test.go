package bubble

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

var cutOffs = flag.Int("cutoffs", 2, "how often each command is typed at a server that is cut off")

type typed struct {
	what    string
	request any
}

// cutOffCommands each leave a trace in what observe returns.
var cutOffCommands = []typed{
	{"rollback", client.RollbackRequest{To: "m"}},
	{"bookmark", client.SnapshotRequest{Name: "new"}},
	{"bookmark", client.SnapshotRequest{Name: "m", Remove: true}},
	{"bookmark", client.SnapshotRequest{Name: "m", Existing: true, Hold: true}},
	{"resize", client.ResizeRequest{SizeBytes: 2 << 20, IgnoreSpace: true, NoMajority: true}},
	{"set", client.SetRequest{KeepBytes: 123 << 20}},
	{"fence", client.FenceRequest{Client: "old", Token: 7}},
}

// An operator types a command at a server that is cut off just before or during it, and may interrupt it. The operator
// then looks at the volume on the other side, and starts a client there. The server's return changes nothing, and
// the command's answer was true.
func TestCommandAtACutOffServerDoesNothingLater(t *testing.T) {
	answers, first := map[string]int{}, seedOf()
	for i := 0; i < *cutOffs*len(cutOffCommands) && !t.Failed(); i++ {
		inBubble(t, first+uint64(i), 3, func(w *world) {
			r, q := w.rand('q'), cutOffCommands[w.seed%uint64(len(cutOffCommands))]
			w.volume.Size, w.volume.OnDegraded = 1<<20, roster.Majority
			w.bootAll()
			w.awaitHealthy()
			at, other := w.machines[r.IntN(4)/3], w.machines[2] // mostly the master
			w.putSector(other, 1)()
			w.order(other, "bookmark", client.SnapshotRequest{Name: "m"}, nil)
			w.putSector(other, 2)()
			before := w.observe(other)

			w.net.setDelay(10 * time.Millisecond)
			cutAfter := time.Duration(r.IntN(80)) * time.Millisecond
			cut := time.AfterFunc(cutAfter, func() { w.cutOff(at) })
			defer cut.Stop()
			code := at.typeCommand(record.VolumeID{}, q.what, q.request, []time.Duration{peerTimeout / 2, 5 * peerTimeout, 2 * time.Minute}[r.IntN(3)])
			answers[code]++
			time.Sleep(cutAfter + 10*peerTimeout)

			seen := w.observe(other)
			if changed := seen != before; code == "done" && !changed || changed && code != "done" && code != client.CodeTimeout {
				w.errorf("%s %+v ended with %q, and the volume went from %s to %s", q.what, q.request, code, before, seen)
			}
			leave := w.putSector(other, 3)
			defer leave()
			seen = w.observe(other)
			w.net.heal()
			w.awaitHealthy()
			time.Sleep(2 * peerTimeout)
			if now := w.observe(other); now != seen {
				w.errorf("%s %+v had ended with %q, but the volume went from %s to %s later", q.what, q.request, code, seen, now)
			}
		})
	}
	t.Log(answers)
}

// Bug: the master began a rollback that a slave had passed on, after the operator had interrupted it there.
func TestPassedCommandNeedsItsCaller(t *testing.T) {
	inBubble(t, seedOf(), 3, func(w *world) {
		w.volume.OnDegraded = roster.Majority
		w.bootAll()
		w.awaitHealthy()
		master, at, other := w.machines[0], w.machines[1], w.machines[2]
		w.putSector(other, 1)()
		w.order(other, "bookmark", client.SnapshotRequest{Name: "m"}, nil)
		w.putSector(other, 2)()
		before, id := w.observe(other), at.process().srv.Volume(volumeName).UUID()

		w.net.block(master.name, at.name, true)
		cut := time.AfterFunc(peerTimeout/10, func() { w.cutOff(at) }) // the request arrives, its cancellation does not
		defer cut.Stop()
		at.typeCommand(id, "rollback", client.RollbackRequest{To: "m", IgnoreSpace: true, Disconnect: true}, peerTimeout/5)
		time.Sleep(20 * peerTimeout)
		w.net.heal()
		time.Sleep(5 * peerTimeout)
		if now := w.observe(other); now != before {
			w.errorf("the volume went from %s to %s", before, now)
		}
	})
}

// Bug: a snapshot was refused if the master followed its writer just then.
func TestSnapshotOutlastsAHandover(t *testing.T) {
	inBubble(t, seedOf(), 3, func(w *world) {
		w.volume.OnDegraded = roster.Majority
		w.bootAll()
		w.net.setDelay(10 * time.Millisecond)
		for i := range 12 {
			w.awaitHealthy()
			moved := make(chan struct{})
			time.AfterFunc(time.Duration(i)*10*time.Millisecond, func() {
				defer close(moved)
				w.order(w.machines[(i+1)%2], "promote", client.PromoteRequest{}, nil)
			})
			if err := w.machines[2].command("bookmark", client.SnapshotRequest{Name: fmt.Sprint("s", i)}, nil); err != nil {
				w.errorf("snapshot %d: %v", i, err)
			}
			<-moved
		}
	})
}

// Bug: a server that was cut off said "has no snapshot" of one that the others had taken.
func TestCutOffServerCannotKnowASnapshot(t *testing.T) {
	inBubble(t, seedOf(), 3, func(w *world) {
		w.volume.OnDegraded = roster.Majority
		w.bootAll()
		w.awaitHealthy()
		at, other := w.machines[w.rand('q').IntN(2)], w.machines[2]
		w.cutOff(at)
		time.Sleep(10 * peerTimeout)
		w.order(other, "bookmark", client.SnapshotRequest{Name: "m"}, nil)

		for _, q := range []typed{
			{"bookmark", client.SnapshotRequest{Name: "m", Remove: true}},
			{"bookmark", client.SnapshotRequest{Name: "m", Existing: true, Hold: true, DryRun: true}},
			{"rollback", client.RollbackRequest{To: "m"}},
			{"clones?wait", client.CloneRequest{At: "m", To: "copy"}},
			{"diff?from=m", nil},
			{"diff?from=-1s", nil},
		} {
			if e, ok := errors.AsType[*client.CommandError](at.command(q.what, q.request, nil)); !ok || e.Code != client.CodeRefused || strings.Contains(e.Text, "no snapshot") {
				w.errorf("%s at %s: got %+v, want a refusal", q.what, at.name, e)
			}
		}
		for _, m := range []*machine{at, other} {
			_, _, err := m.process().srv.Volume(volumeName).PointInTime().FindMoment(context.Background(), "typo")
			var list client.VolumeSnapshots
			if e := m.command("bookmarks", nil, &list); e != nil || list.Stale != (m == at) || errors.Is(err, client.ErrNoSnapshot) == (m == at) {
				w.errorf("%s lists %+v, %v; it says of a missing snapshot: %v", m.name, list, e, err)
			}
		}
		w.net.heal()
	})
}

func (w *world) cutOff(at *machine) {
	for _, m := range w.machines {
		w.net.block(at.name, m.name, true)
		w.net.block(m.name, at.name, true)
	}
}

// typeCommand runs a command for at most patience, and returns the code of its error, or "done". id may be zero.
func (m *machine) typeCommand(id record.VolumeID, what string, request any, patience time.Duration) string {
	p, err := m.process(), errOff
	var interrupted bool
	p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		err = p.send(ctx, volumeName, id, what, request, nil)
		interrupted = ctx.Err() != nil
	})
	m.w.tracef("%s: %s %+v: %v", m.name, what, request, err)
	switch e, answered := errors.AsType[*client.CommandError](err); {
	case interrupted:
		return client.CodeTimeout // the operator gets no answer
	case answered:
		return e.Code
	case err != nil:
		m.w.errorf("answer to %s: %v", what, err)
	}
	return "done"
}

// putSector fills the first sector through m. The client stays attached until leave is called.
func (w *world) putSector(m *machine, fill byte) (leave func()) {
	conn, err := m.process().srv.Volume(volumeName).Connect(context.Background(), volume.ClientInfo{Identity: "vm", Takeover: true})
	if err != nil {
		w.fatalf("connect: %v", err)
	}
	p, done := conn.Alloc(sector), make(chan error, 1)
	copy(p, bytes.Repeat([]byte{fill}, sector))
	conn.Submit(context.Background(), &volume.Write{Kind: volume.OpWrite, Len: sector, Data: p, Done: func(err error) { done <- err }})
	if err := <-done; err != nil {
		w.fatalf("write: %v", err)
	}
	return func() {
		conn.Leave()
		conn.Close()
	}
}

// observe describes the volume as an operator sees it at m.
func (w *world) observe(m *machine) string {
	ctx, v := context.Background(), m.process().srv.Volume(volumeName)
	conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "reader", ReadOnly: true})
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	defer conn.Leave()
	p := make([]byte, sector)
	if err := conn.ReadAt(ctx, p, 0); err != nil {
		return err.Error()
	}
	var snapshots []string
	for _, b := range v.PointInTime().Snapshots() {
		snapshots = append(snapshots, fmt.Sprint(b.Name, " ", b.Held()))
	}
	slices.Sort(snapshots)
	token, _ := v.Token(ctx, "old") // the read has just succeeded
	status, _ := m.replicaStatus()
	return fmt.Sprintf("{content %d, size %d, keep %d, token %d, snapshots %q}", p[0], conn.Size(), status.Config.Keep, token, snapshots)
}
