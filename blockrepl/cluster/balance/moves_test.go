package balance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

// statusOf makes a status of words: a server's id, "c!" for one that does not answer; and volumes as
// "vol0=a:abc", led by a, in sync on a, b and c; "vol0=a:abc!" is not healthy.
func statusOf(text string) *client.ClusterStatus {
	s := new(client.ClusterStatus)
	for word := range strings.FieldsSeq(text) {
		name, rest, ok := strings.Cut(word, "=")
		whole := strings.TrimSuffix(word, "!")
		if !ok {
			s.Servers = append(s.Servers, client.ServerStatus{Server: whole, Answers: whole == word})
			continue
		}
		master, inSync, _ := strings.Cut(strings.TrimSuffix(rest, "!"), ":")
		v := client.ClusterVolume{Name: name, Master: master, State: client.StateHealthy}
		if whole != word {
			v.State = client.StateCatchingUp
		}
		for _, id := range inSync {
			v.Roster = append(v.Roster, client.MemberStatus{Server: string(id), Role: client.RoleCopy, InSync: true})
		}
		v.Roster = append(v.Roster, client.MemberStatus{Server: "w", Role: client.RoleWitness}, client.MemberStatus{Server: "z", Role: client.RoleAsync})
		s.ClusterVolumes = append(s.ClusterVolumes, v)
	}
	return s
}

func TestMovesSpreadMastersOverServers(t *testing.T) {
	for _, c := range []struct{ name, status, want string }{
		{"nothing", "a b c", ""},
		{"one volume", "a b c v0=a:abc", ""},
		{"even", "a b c v0=a:abc v1=b:abc v2=c:abc v3=a:abc", ""},
		{"one server leads all", "a b c v0=a:abc v1=a:abc v2=a:abc", "v0 a b, v1 a c"},
		{"four volumes", "a b c v0=a:abc v1=a:abc v2=a:abc v3=a:abc", "v0 a b, v1 a c"},
		{"a server returned", "a b c v0=a:abc v1=b:abc v2=a:abc v3=b:abc v4=a:abc v5=b:abc", "v0 a c, v1 b c"},
		{"a server does not answer", "a b c! v0=a:abc v1=a:abc v2=a:abc v3=a:abc", "v0 a b, v1 a b"},
		{"not in sync there", "a b c v0=a:a v1=a:a v2=a:ab v3=a:ab", "v2 a b, v3 a b"},
		{"not healthy", "a b v0=a:ab! v1=a:ab! v2=a:ab v3=a:ab!", "v2 a b"},
		{"its master does not answer", "a! b c v0=a:abc v1=b:abc v2=b:abc", "v1 b c"},
		{"only by way of another server", "a b c v0=a:ab v1=a:ab v2=b:bc", "v0 a b, v2 b c"},
		{"witnesses and asynchronous copies do not lead", "a w z v0=a:a v1=a:a v2=a:a", ""},
	} {
		var got []string
		for _, m := range Moves(statusOf(c.status)) {
			got = append(got, m.Volume+" "+m.From+" "+m.To)
		}
		if text := strings.Join(got, ", "); text != c.want {
			t.Errorf("%s: got %q, want %q", c.name, text, c.want)
		}
	}
}

// squares is least where servers are most alike.
func squares(leads map[string]int) (sum int) {
	for _, n := range leads {
		sum += n * n
	}
	return sum
}

// best tries every master of every volume.
func best(s *client.ClusterStatus, leads map[string]int, volumes []client.ClusterVolume) int {
	if len(volumes) == 0 {
		return squares(leads)
	}
	least := 1 << 30
	for _, m := range volumes[0].Roster {
		if m.InSync {
			leads[m.Server]++
			least = min(least, best(s, leads, volumes[1:]))
			leads[m.Server]--
		}
	}
	return least
}

func TestMovesSpreadMastersOptimally(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	for range 500 {
		text := "a b c d"
		for v := range rng.IntN(8) {
			servers := []string{"a", "b", "c", "d"}
			rng.Shuffle(4, func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
			text += fmt.Sprintf(" v%d=%s:%s", v, servers[0], strings.Join(servers[:1+rng.IntN(4)], ""))
		}
		s := statusOf(text)
		for _, m := range Moves(s) {
			v := s.ClusterVolume(m.Volume)
			if v.Master != m.From || !slices.ContainsFunc(v.Roster, func(r client.MemberStatus) bool { return r.Server == m.To && r.InSync }) {
				t.Fatalf("%s: impossible move %+v", text, m)
			}
			v.Master = m.To
		}
		if got, want := squares(Leads(s)), best(s, map[string]int{}, s.ClusterVolumes); got != want {
			t.Fatalf("%s: moved to %v, and there is better", text, Leads(s))
		}
		if again := Moves(s); len(again) > 0 {
			t.Fatalf("%s: moves to and fro: %v", text, again)
		}
	}
}

// The master had moved, but the error said "refused", or that it stays.
func TestMoveThatTookPlaceIsNoRefusal(t *testing.T) {
	for _, outcome := range []client.PromoteReport{{Allowed: true}, {Allowed: true, Graceful: true, Warning: "c is left out"}} {
		err := Carry(t.Context(), client.Move{Volume: "v0", From: "a", To: "b"}, func(_ context.Context, _, _ string, q client.PromoteRequest) (client.PromoteReport, error) {
			if q.DryRun {
				return client.PromoteReport{Allowed: true, Graceful: true}, nil
			}
			return outcome, nil
		})
		if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeIncomplete || !strings.Contains(e.Text, "is on b now") {
			t.Errorf("after %+v: got %#v, want an incomplete move", outcome, err)
		}
	}
}

func TestMoveStopsOnUnexpectedState(t *testing.T) {
	m := client.Move{Volume: "v0", From: "a", To: "b"}
	for name, c := range map[string]struct {
		report client.PromoteReport
		err    error
		calls  int
		want   string
	}{
		"graceful":         {client.PromoteReport{Allowed: true, Graceful: true}, nil, 2, ""},
		"already":          {client.PromoteReport{Allowed: true, Already: true}, nil, 1, ""},
		"master is silent": {client.PromoteReport{Allowed: true}, nil, 1, "no longer leads it"},
		"refused":          {client.PromoteReport{Reason: "b is not in sync"}, nil, 1, "b is not in sync"},
		"damaged image":    {client.PromoteReport{Allowed: true, Graceful: true, Warning: "verify found damage"}, nil, 1, "verify found damage"},
		"no answer":        {client.PromoteReport{}, errors.New("no link"), 1, "no link"},
	} {
		calls := 0
		err := Carry(t.Context(), m, func(_ context.Context, server, volume string, q client.PromoteRequest) (client.PromoteReport, error) {
			if calls++; server != "b" || volume != "v0" || q.OldMasterDead || q.AcceptLoss || q.DryRun != (calls == 1) {
				t.Errorf("%s: asked %s for %s, %+v", name, server, volume, q)
			}
			return c.report, c.err
		})
		if calls != c.calls || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %d calls, %v", name, calls, err)
		}
	}
}
