package follow_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// lab is a cluster in a bubble with one volume, vol0.
type lab struct {
	*servertest.Cluster
	mu     sync.Mutex
	events []client.StateChange
}

func inLab(t *testing.T, n int, q client.CreateRequest, body func(*testing.T, *lab)) {
	l := new(lab)
	options := func(o *server.Options) {
		o.Volumes, o.PeerTimeout = nil, 4*time.Second
		o.OnEvent = func(e client.StateChange) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.events = append(l.events, e)
		}
	}
	servertest.InBubble(t, n, options, func(t *testing.T, c *servertest.Cluster) {
		l.Cluster = c
		c.Start([]int{0, 1, 2, 3}[:n]...)
		time.Sleep(10 * time.Second)
		q.SizeBytes = 1 << 20
		c.Must(c.Operator(0).Create(t.Context(), "vol0", q))
		time.Sleep(time.Second)
		body(t, l)
	})
}

var abc = []string{"a", "b", "c"}

// write attaches a client at server i, through the door of another server unless that is "".
func (l *lab) write(i int, identity, door string) *servertest.Conn {
	info := volume.ClientInfo{Identity: identity, Takeover: true}
	if door != "" {
		info.Door = record.MustServerID(door)
	}
	conn := l.ConnectAs(i, info)
	conn.Write(0, []byte(strings.Repeat(identity, 512))[:512])
	return conn
}

func (l *lab) cluster() client.ClusterStatus {
	st, err := l.Operator(0).ClusterStatus(l.T.Context(), "")
	l.Must(nil, err)
	return st
}

func (l *lab) volume() *client.ClusterVolume { return new(l.cluster()).ClusterVolume("vol0") }

// after lets time pass, and checks the master.
func (l *lab) after(d time.Duration, master string) *client.ClusterVolume {
	l.T.Helper()
	time.Sleep(d)
	v := l.volume()
	if v.Master != master || v.State != client.StateHealthy {
		l.T.Fatalf("after %v the volume is %s and led by %q, want %s: %s", d, v.State, v.Master, master, v.Reason)
	}
	return v
}

func (l *lab) texts(kind client.EventKind) (list []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.events {
		if e.Kind == kind && !e.Heard {
			list = append(list, e.Text)
		}
	}
	return list
}

func (l *lab) set(follow string) {
	l.Must(l.Operator(0).Set(l.T.Context(), "vol0", client.SetRequest{Follow: follow}))
}

func TestPlacedVolumeFollowsItsWriter(t *testing.T) {
	inLab(t, 3, client.CreateRequest{}, func(t *testing.T, l *lab) {
		old := l.volume().Master
		i := (slices.Index(abc, old) + 1) % 3
		conn := l.write(i, "vm", "")
		l.after(28*time.Second, old)
		v := l.after(8*time.Second, abc[i])
		conn.Write(512, make([]byte, 512))
		want := "server " + abc[i] + " is the master: server " + old + " handed over, because the volume's writer is there"
		if got := l.texts(client.EventMaster); !slices.Equal(got, []string{want}) || v.MasterStays == "" || v.Hint != "" {
			t.Errorf("got the events %q and %+v, want %q", got, v, want)
		}
	})
}

func TestVolumeThatDoesNotFollowGetsAHint(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc}, func(t *testing.T, l *lab) {
		l.write(1, "vm", "")
		if v := l.after(20*time.Second, "a"); v.Hint != "" {
			t.Errorf("got the hint %q too early", v.Hint)
		}
		if v := l.after(time.Minute, "a"); !strings.HasSuffix(v.Hint, "blockrepl volume set vol0 follow=master") || v.MasterStays+v.Reason+v.Next != "" {
			t.Errorf("got %+v, want a hint only", v)
		}
		l.set("master")
		l.after(36*time.Second, "b")
	})
}

func TestMasterWaitsForTheEndOfALiveMigration(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Shared: true, Follow: "master"}, func(t *testing.T, l *lab) {
		source := l.write(1, "source", "")
		l.after(20*time.Second, "a")
		l.write(2, "target", "")
		l.after(time.Minute, "a")
		source.Close()
		l.after(28*time.Second, "a")
		l.after(8*time.Second, "c")
	})
}

func TestWriterThatDiedWithItsServerDoesNotCount(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Shared: true, Follow: "master"}, func(t *testing.T, l *lab) {
		l.write(1, "one", "")
		l.write(2, "other", "")
		l.Kill(2)
		l.Start(2)
		l.after(time.Minute, "b")
	})
}

func TestPromotionOutlastsRestartsUntilFollowIsSetAgain(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Follow: "master"}, func(t *testing.T, l *lab) {
		l.write(1, "vm", "")
		l.Must(l.Operator(2).Promote(t.Context(), "vol0", client.PromoteRequest{}))
		if v := l.after(time.Minute, "c"); v.MasterStays == "" || !strings.Contains(l.Status(2).NotFollowing, "the operator promoted c") {
			t.Errorf("got %q and %q", v.MasterStays, l.Status(2).NotFollowing)
		}
		for i := range 3 {
			l.Stop(i, true)
			l.Start(i)
			time.Sleep(20 * time.Second)
		}
		l.write(1, "vm", "")
		l.after(time.Minute, "c")
		l.set("master")
		l.after(36*time.Second, "b")
	})
}

func TestPromotingTheMasterKeepsItButBalancingDoesNot(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Follow: "master"}, func(t *testing.T, l *lab) {
		l.Must(nil, l.Operator(0).Move(t.Context(), client.Move{Volume: "vol0", From: "a", To: "c"}))
		l.write(1, "vm", "")
		l.after(36*time.Second, "b")
		l.Must(l.Operator(1).Promote(t.Context(), "vol0", client.PromoteRequest{}))
		if v := l.after(4*time.Second, "b"); v.MasterStays != "the operator chose its master" {
			t.Errorf("got %q", v.MasterStays)
		}
		l.write(0, "vm", "")
		l.after(70*time.Second, "a")
	})
}

// The client takes the steps of a move itself if the server runs release 0.5.0, or if the client names a volume by its uuid.
func TestMoveThatTheClientCarriesOutDoesNotPinTheMaster(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Follow: "master"}, func(t *testing.T, l *lab) {
		move := client.Move{Volume: "vol0", From: "a", To: "c"}
		l.Must(nil, balance.Carry(t.Context(), move, func(ctx context.Context, _, volume string, q client.PromoteRequest) (client.PromoteReport, error) {
			return l.Operator(2).Promote(ctx, volume, q)
		}))
		l.after(time.Second, "c")
		l.write(1, "vm", "")
		l.after(36*time.Second, "b")
	})
}

func TestBalanceLeavesAMasterAtItsWriter(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Follow: "master"}, func(t *testing.T, l *lab) {
		l.Must(l.Operator(0).Create(t.Context(), "vol1", client.CreateRequest{SizeBytes: 1 << 20, Servers: abc, Follow: "master"}))
		l.write(0, "vm", "")
		time.Sleep(time.Second)
		if got := balance.Moves(new(l.cluster())); len(got) != 1 || got[0].Volume != "vol1" {
			t.Errorf("got the moves %+v, want one of the volume without a writer", got)
		}
	})
}

func TestMasterStaysAwayFromAServerThatDoesNotAnswer(t *testing.T) {
	inLab(t, 3, client.CreateRequest{Servers: abc, Follow: "master"}, func(t *testing.T, l *lab) {
		l.Hide(1, "follower")
		l.write(1, "vm", "")
		l.after(time.Minute, "a")
		if got := l.Status(0).NotFollowing; !strings.Contains(got, "does not answer") {
			t.Errorf("the status says %q", got)
		}
	})
}

func TestCopyFollowsAWriterBehindADoor(t *testing.T) {
	inLab(t, 4, client.CreateRequest{Servers: abc, Follow: "copy"}, func(t *testing.T, l *lab) {
		l.write(0, "vm", "d")
		if v := l.after(9*time.Minute+50*time.Second, "a"); slices.Contains(v.InSync, "d") {
			t.Errorf("the copy has moved too early")
		}
		v := l.after(time.Minute, "a")
		if got := l.texts(client.EventMove); len(v.Roster) != 3 || !slices.Contains(v.InSync, "d") || len(got) != 1 || !strings.HasSuffix(got[0], "the volume's writer is on d") {
			t.Fatalf("got %+v, and the events %q", v.Roster, got)
		}
		l.write(3, "vm", "") // as the door does
		l.after(36*time.Second, "d")
	})
}
