package overview

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// reports parses the servers' views of vol0: "a master 3.a healthy a,b,c | reason | next", one a line.
// Members are a, b and c.
func reports(t *testing.T, text string) (list []Report) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(text)) {
		parts := strings.Split(strings.TrimSpace(line)+"||", "|")
		f := strings.Fields(parts[0])
		if len(f) != 5 {
			t.Fatalf("%q: want server, role, epoch, state, in sync", line)
		}
		w := Word{Name: "vol0", Role: f[1], Epoch: f[2], State: client.VolumeState(f[3]), InSync: strings.Split(f[4], ","),
			Served: client.ServedStatus{Server: f[0], Clients: 1}}
		for _, id := range []string{"a", "b", "c"} {
			w.Roster = append(w.Roster, client.MemberStatus{Server: id, Role: client.RoleCopy})
		}
		if _, master, ok := strings.Cut(w.Epoch, "."); ok {
			w.Master = master
		}
		why, own := strings.CutPrefix(strings.TrimSpace(parts[1]), "own: ")
		if next := strings.TrimSpace(parts[2]); why+next != "" {
			w.Away.Findings = finding.List{{Kind: finding.KindOfState(w.State), Local: own, Text: why, Next: finding.Manual(next)}}
		}
		list = append(list, Report{Server: client.ServerStatus{Server: f[0], Answers: true}, Volumes: []Word{w}})
	}
	return list
}

func TestAuthoritativeReportForAVolume(t *testing.T) {
	for _, tt := range []struct{ name, asked, say, want string }{
		{"the master knows what others lack", "b", `
			a master 3.a degraded a,b | c is not in sync | start c
			b slave 3.a healthy a,b,c`,
			"degraded by a, master a | c is not in sync | start c"},
		{"an old master that is cut off does not know that it was replaced", "a", `
			a master 3.a suspended a,b,c | no link to b and c | start b
			b slave 4.c healthy b,c
			c master 4.c degraded b,c | a is not in sync |`,
			"degraded by c, master c | a is not in sync |"},
		{"the new master is not heard, but a server that follows it", "a", `
			a master 3.a suspended a,b,c | no link to b and c | start b
			b slave 4.c healthy b,c`,
			"healthy by b, master c | |"},
		{"nobody leads: a server in sync counts, the asked one first", "c", `
			b slave 3.a suspended a,b,c | no link to a | start a; or, to take over on b: blockrepl volume promote vol0
			c slave 3.a suspended a,b,c | no link to a | start a; or, to take over on c: blockrepl volume promote vol0`,
			"suspended by c, master  | no link to a | start a; or, to take over on c: blockrepl volume promote vol0"},
		{"nobody leads: one out of sync does not count", "c", `
			b slave 3.a suspended a,b | no link to a | start a
			c slave 3.a suspended a,b | server c is not in sync | start a`,
			"suspended by b, master  | no link to a | start a"},
		{"a slave's damaged image", "a", `
			a master 3.a healthy a,b
			b slave 3.a degraded a,b | own: b: verify found 1 differing extents | then on b: blockrepl volume scrub vol0 --repair`,
			"degraded by a, master a | b: verify found 1 differing extents | then on b: blockrepl volume scrub vol0 --repair"},
		{"the master's own disk", "b", `
			a master 3.a suspended a,b | own: a: no space for the journal | on a: free some space on the file system of /data
			b slave 3.a healthy a,b`,
			"suspended by a, master a | a: no space for the journal | on a: free some space on the file system of /data"},
		{"a slave's lag is no trouble", "b", `
			a master 3.a healthy a,b
			b slave 3.a catching-up a,b | this server has reached record number 5 of 6 |`,
			"healthy by a, master a | |"},
		{"a failed disk is reported beside what the master sees", "a", `
			a master 3.a degraded a | b is not in sync | start b
			b failed 3.a failed a | b: fsync: input/output error | repair the disk`,
			"degraded by a, master a | b is not in sync; b: fsync: input/output error | start b"},
		{"two lead, each without the other", "b", `
			a master 4.a degraded a
			b slave 5.c healthy b,c
			c master 5.c degraded b,c | a is not in sync |`,
			"split-brain by c, master c | c and a both lead, each without the other | stop the clients, then repair the network between c and a"},
		{"two lead for a moment: the old one cannot complete a write without the new one", "b", `
			a master 4.a healthy a,b,c
			c master 5.c healthy a,b,c`,
			"healthy by c, master c | |"},
		{"a split brain that a server knows of", "b", `
			b master 5.b healthy b
			a slave 4.a split-brain a | a and b each continued without the other | blockrepl volume resolve vol0 --winner SERVER`,
			"split-brain by a, master  | a and b each continued without the other | blockrepl volume resolve vol0 --winner SERVER"},
		{"a volume that is not there yet", "b", `
			a slave 0 suspended a,b,c | missing: c | start c
			b slave 0 suspended a,b,c | missing: c | start c`,
			"suspended by b, master  | missing: c | start c"},
		{"nobody but a server whose disk hangs", "a", `
			a failed - failed - | no answer | look at server a's disk`,
			"failed by a, master  | no answer | look at server a's disk"},
	} {
		list := reports(t, tt.say)
		for range 2 { // in whichever order they come
			got := Volumes(tt.asked, list)
			if len(got) != 1 {
				t.Fatalf("%s: %d entries", tt.name, len(got))
			}
			v := got[0]
			if text := fmt.Sprintf("%s by %s, master %s | %s | %s", v.State, v.Server, v.Master, v.Reason, v.Next); squeeze(text) != squeeze(tt.want) {
				t.Errorf("%s:\n got %s\nwant %s", tt.name, text, tt.want)
			}
			if v.Clients() != len(list) {
				t.Errorf("%s: %d clients, want one at each server", tt.name, v.Clients())
			}
			list[0], list[len(list)-1] = list[len(list)-1], list[0]
		}
	}
}

func squeeze(s string) string { return strings.Join(strings.Fields(s), " ") }

func TestVolumesAreDistinguishedByIdentity(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(a, b *Word)
		want   string
	}{
		{"one that is being renamed", func(a, b *Word) { b.Name, b.Epoch = "new", "4.b" }, "new"},
		{"two of one name", func(a, b *Word) { b.UUID = "other" }, "vol0 vol0"},
		{"one that a server does not have yet", func(a, b *Word) { b.UUID, b.Epoch = "unborn", "0" }, "vol0"},
		{"one that nobody has yet", func(a, b *Word) { a.UUID, a.Epoch, b.UUID, b.Epoch = "x", "0", "y", "0" }, "vol0"},
	} {
		list := reports(t, "a master 3.a healthy a,b\nb slave 3.a healthy a,b")
		tt.change(&list[0].Volumes[0], &list[1].Volumes[0])
		var names []string
		for _, v := range Volumes("a", list) {
			names = append(names, v.Name)
		}
		if got := strings.Join(names, " "); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

// An absent server has its own entry, so only a link between two responding servers is reported, and only
// once.
func TestMissingLinkIsReportedOnce(t *testing.T) {
	server := func(id string, links ...client.LinkStatus) Report {
		return Report{Server: client.ServerStatus{Server: id, Answers: true, Links: links}}
	}
	got := Servers([]Report{
		server("b", client.LinkStatus{Server: "a"}, client.LinkStatus{Server: "c"}),
		server("a", client.LinkStatus{Server: "b", Reason: "connection refused"}, client.LinkStatus{Server: "c"}),
	}, []client.ServerStatus{{Server: "c", Reason: "no link"}})
	var text []string
	for _, s := range got {
		text = append(text, s.Server+" "+s.Reason)
	}
	if want := "a no link to b: connection refused,b ,c no link"; strings.Join(text, ",") != want {
		t.Errorf("got %s, want %s", strings.Join(text, ","), want)
	}
}

func TestRefusedLinkIsNotBlamedOnTheNetwork(t *testing.T) {
	refused := client.LinkStatus{Server: "b", Reason: "unknown authority", Next: "replace the certificate", Advice: finding.Manual("replace the certificate")}
	got := Servers([]Report{{Server: client.ServerStatus{Server: "a", Links: []client.LinkStatus{refused}}}, {Server: client.ServerStatus{Server: "b"}}}, nil)
	if got[0].Next != refused.Next {
		t.Errorf("the advice is %q", got[0].Next)
	}
}

func TestLinkKeepsTheStepsOfItsAdvice(t *testing.T) {
	next := finding.Asserting("the clocks are right", finding.Run("cert renew")) // the text lacks the fact
	s := client.ServerStatus{Server: "a", Answers: true}
	link(&s, client.LinkStatus{Server: "b", Next: next.Text, Advice: next})
	if got := s.Findings[0].Next.Steps[0].If; got != next.Steps[0].If {
		t.Errorf("the step asserts %q, want %q", got, next.Steps[0].If)
	}
}

func TestSlowestServerComesFromTheMaster(t *testing.T) {
	st := &client.Status{Server: "a", Volumes: []client.VolumeStatus{{Name: "vol0", Role: "master", Waits: &client.WaitStatus{MedianMilli: 1},
		Peers: []client.PeerStatus{{Server: "b", Waits: &client.WaitStatus{MedianMilli: 9}}, {Server: "c"}}}}}
	r := Of(st)
	if s := r.Volumes[0].Slowest; s == nil || s.Server != "b" || r.Server.Leads != 1 {
		t.Errorf("got %+v of %+v", s, r.Server)
	}
	st.Volumes[0].Waits, st.Volumes[0].Peers = nil, nil
	if s := Of(st).Volumes[0].Slowest; s != nil {
		t.Errorf("of what nobody wrote to: %+v", s)
	}
}

func TestLargeClusterReportsOnlyTroubledLinks(t *testing.T) {
	for n, want := range map[int]int{6: 6, 7: 2, 255: 2} {
		links := []client.LinkStatus{{Server: "down"}, {Server: "flaps", Up: true, Reason: "it flaps"}}
		for len(links) < n {
			links = append(links, client.LinkStatus{Server: fmt.Sprint("s", len(links)), Up: true})
		}
		var r Report
		if r.SetLinks(links); len(r.Server.Links) != want || r.Server.LinksOmitted != n-want {
			t.Errorf("of %d links %d are listed and %d omitted, want %d listed", n, len(r.Server.Links), r.Server.LinksOmitted, want)
		}
		if r.Reaches("down") || !r.Reaches("flaps") || !r.Reaches("s2") {
			t.Errorf("%d links: wrong servers are reached", n)
		}
	}
}

func TestFindingOfASlaveKeepsItsKindAndItsAdvice(t *testing.T) {
	all := reports(t, "a master 3.a healthy a,b\nb slave 3.a degraded a,b")
	all[1].Volumes[0].Away.Findings = finding.List{{Kind: finding.Damage, Local: true, Text: "b: rots", Next: finding.Run("server drain", "b")}}
	want := []client.Finding{{Kind: finding.Damage, Subject: client.Subject{Type: client.SubjectVolume, Names: []string{"vol0"}},
		Severity: client.SeverityError, Server: "b", Local: true, Text: "b: rots", Next: finding.Run("server drain", "b")}}
	if v := Volumes("a", all)[0]; !reflect.DeepEqual(v.Findings, want) || v.Reason != "b: rots" || v.Next != "blockrepl server drain b" {
		t.Errorf("got %+v", v)
	}
}

// The report is what a server of 0.6.0 sends, which has each finding as text too.
func TestFindingsTravelInTheFieldsOfTheLastRelease(t *testing.T) {
	const found = `"findings":[{"kind":"disk","subject":{"type":"volume","names":["db"]},"severity":"error","text":"a: broken","next":{"text":"mend it"}}]`
	var r Report
	if err := json.Unmarshal([]byte(`{"server":{"server":"a"},"volumes":[{"name":"db","state":"failed","reason":"broken","away":{`+found+`,"seen":["a: broken"],"next":"mend it"}}]}`), &r); err != nil {
		t.Fatal(err)
	}
	if v := Volumes("b", []Report{r})[0]; v.Reason != "a: broken" || v.Next != "mend it" {
		t.Errorf("got %+v", v)
	}
	if sent, err := json.Marshal(r); !strings.Contains(string(sent), `"away":{`+found+`}`) {
		t.Errorf("sent %s, %v", sent, err)
	}
}
