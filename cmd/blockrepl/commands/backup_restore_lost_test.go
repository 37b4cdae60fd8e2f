package commands

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestRestoreAfterALossSaysWhatToTypeFirst(t *testing.T) {
	const remove, retire = "blockrepl volume remove db --no-majority; ", "blockrepl server retire a --no-majority; blockrepl server retire b --no-majority; "
	for _, c := range []struct {
		name, up string // a and b are silent
		state    client.VolumeState
		want     string
	}{
		{"the site has burnt down", "c", client.StateUnreachable, remove + retire},
		{"the volume is given up", "c", "", retire},
		{"half is left", "cd", "", retire},
		{"a majority is left", "cde", client.StateUnreachable, remove},
		{"nothing is in the way", "cde", "", ""},
		{"the volume runs", "c", client.StateHealthy, ""},
	} {
		s := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a"}, {Server: "b"}, {Server: "door", Door: true}}}
		for _, id := range c.up {
			s.Servers = append(s.Servers, client.ServerStatus{Server: string(id), Answers: true})
		}
		if c.state != "" {
			s.ClusterVolumes = []client.ClusterVolume{{Name: "db", State: c.state}}
		}
		got := ""
		if err := restorejob.CheckLosses(&s, "db"); err != nil {
			got = strings.TrimSuffix(strings.TrimPrefix(asFailure(err).Next, "start a, b; or, if they are gone for good: "), "then repeat this command")
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRestoreAfterALossGivesUpOtherVolumesOnlyByAFlag(t *testing.T) {
	s := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a"}, {Server: "b"}, {Server: "c", Answers: true}},
		ClusterVolumes: []client.ClusterVolume{{Name: "web", State: client.StateUnreachable, Roster: []client.MemberStatus{{Server: "a"}}}}}
	const want = "retire a --no-majority --accept-loss; blockrepl server retire b --no-majority; then"
	if next := asFailure(restorejob.CheckLosses(&s, "db")).Next; !strings.Contains(next, want) {
		t.Errorf("got %q, want %q in it", next, want)
	}
}

func TestStatusWithoutAMajorityDeniesNoVolume(t *testing.T) {
	s := statusResponse{ClusterStatus: client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a"}}, Incomplete: "start a"}}
	if text := strings.Join(s.lines(new(page)), "\n"); strings.Contains(text, "no volumes") || !strings.Contains(text, "cannot know all volumes: start a") {
		t.Errorf("the status is %q", text)
	}
	s.volume = "db"
	if err := s.narrow(); err == nil || !strings.Contains(err.Error(), "cannot know whether there is a volume db") {
		t.Errorf("the status of one volume: %v", err)
	}
}

// obey types every command that follows a text in its line, and agrees to the questions.
func (o operator) obey(out, after string) {
	o.T.Helper()
	_, rest, found := strings.Cut(out, after)
	if !found {
		o.T.Fatalf("%q is missing in:\n%s", after, out)
	}
	line, _, _ := strings.Cut(rest, "\n")
	for _, m := range regexp.MustCompile(`blockrepl ([^;]+)`).FindAllStringSubmatch(line, -1) {
		if strings.Contains(m[1], " remove ") {
			m[1] += " --yes"
		}
		// The first of two exclusions takes effect with the second, and says so.
		if code, out := o.try(m[1]); code != 0 && (code != term.ExitError || !strings.Contains(out, "is excluded once every other")) {
			o.T.Fatalf("%s: exit %d:\n%s", m[1], code, out)
		}
		time.Sleep(time.Second) // virtual time, to type the next
	}
}

func TestNoHintIsRefusedAfterTheLossOfAMajority(t *testing.T) {
	for n, more := range map[int][]string{3: nil, 4: {"far 1MiB --servers b,c,d", "pair 1MiB --servers b,d --witnesses a"}} {
		t.Run(fmt.Sprint(n, " servers"), func(t *testing.T) {
			atClusterOf(t, n, func(o operator) {
				for _, line := range append(more, "led 1MiB --servers a,b,c", "slave 1MiB --servers b,a,c", "two 1MiB --servers a,b",
					"async 1MiB --servers b,c --async a", "gone 1MiB --servers b,c", "seen 1MiB --servers b,c --witnesses a") {
					o.do("volume create "+line, 0, "")
					conn := o.ConnectTo(1, strings.Fields(line)[0])
					conn.Write(0, []byte("data"))
					conn.Leave()
					conn.Close()
				}
				time.Sleep(time.Minute) // virtual time
				o.Kill(1)
				o.Kill(2)
				time.Sleep(time.Minute)
				const line = "backup restore --all --no-majority"
				code, out := o.try(line)
				for range 4 {
					if code != 0 {
						o.obey(out, "gone for good: ")
						o.settle()
						code, out = o.try(line)
					}
				}
				if code != 0 {
					o.T.Fatalf("exit %d:\n%s", code, out)
				}
				for _, name := range []string{"led", "slave", "two", "async", "seen"} {
					o.want(name, 0, "data")
				}
				wantAll(t, out, "gone is ready")
			})
		})
	}
}

func TestStatusLeadsToTheRetirementOfALostMajority(t *testing.T) {
	atCluster(t, func(o operator) {
		o.Kill(1)
		o.Kill(2)
		o.settle()
		o.do("volume member exclude vol0 b --no-majority", 0, "")
		for range 3 { // the volume, and each server
			_, out := o.try("status")
			o.obey(out, "gone for good")
			o.settle()
		}
		o.do("status", 0, "")
	})
}
