package overview

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

func TestFindingsTravelToAndFromRelease050(t *testing.T) {
	const released = `{"seen":["b is away"],"local":["a: d1; broken"],"next":"blockrepl disk drain a/d1",` +
		`"parts":{"a: d1; broken":[{"kind":"disk","server":"a","disk":"d1","text":"a: d1; broken","next":"blockrepl disk drain a/d1"}]}}`
	disk := client.Finding{Kind: finding.Disk, Server: "a", Disk: "d1", Local: true, Text: "a: d1; broken", Next: finding.Run("disk drain", "a/d1")}
	sent := WordsOf(finding.New(finding.Degraded, "b is away", finding.None), disk)
	want := sent.Findings
	sent.Findings = nil
	if got, err := json.Marshal(sent); string(got) != released {
		t.Errorf("0.5.0 reads %s, %v", got, err)
	}
	if got := sent.findings(client.StateDegraded); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestFindingOfASlaveKeepsItsKindAndItsAdvice(t *testing.T) {
	all := reports(t, "a master 3.a healthy a,b\nb slave 3.a degraded a,b")
	*all[1].Volumes[0].Away = WordsOf(client.Finding{Kind: finding.Damage, Local: true, Text: "b: rots", Next: finding.Run("server drain", "b")})
	want := []client.Finding{{Kind: finding.Damage, Subject: client.Subject{Type: client.SubjectVolume, Names: []string{"vol0"}},
		Severity: client.SeverityError, Server: "b", Local: true, Text: "b: rots", Next: finding.Run("server drain", "b")}}
	if v := Volumes("a", all)[0]; !reflect.DeepEqual(v.Findings, want) || v.Reason != "b: rots" || v.Next != "blockrepl server drain b" {
		t.Errorf("got %+v", v)
	}
}
