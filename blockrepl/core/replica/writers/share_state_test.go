package writers

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The texts are the stored formats.
func TestClientMapKeepsTheNewestVersionOfAShareState(t *testing.T) {
	const (
		mark      = `{"detach":true,"bookmark":{"name":"","done":true,"share_state":{"created":7,"epoch":"3.a","number":5}}}`
		clientMap = `{"AsOf":2,"Size":0,"Entries":null,"ShareState":{"created":7,"epoch":"3.a","number":5}}`
	)
	epoch := record.Epoch{Counter: 3, Server: record.MustServerID("a")}
	markOf := func(created int64, number uint64) MarkPayload {
		return MarkPayload{Detach: true, Command: new(ShareState{created, epoch, number}.Mark())}
	}
	var m ClientMap
	apply := func(payload MarkPayload) { m.Apply(&Change{Seq: m.AsOf + 1, mark: &payload}, false) }
	apply(markOf(7, 5))
	apply(markOf(7, 4))
	if got := string(encode(markOf(7, 5))); got != mark {
		t.Errorf("the mark is %s", got)
	}
	if got := string(m.Encode()); got != clientMap {
		t.Errorf("the client map is %s", got)
	}
	apply(markOf(8, 1))
	if m.ShareState.Created != 8 {
		t.Errorf("a share that was created anew has the version %+v", m.ShareState)
	}

	var recent Recent
	recent.Add(2, markOf(8, 2).Command, nil)
	if recent.Outdates(&Precondition{AsOf: 1}) {
		t.Error("the mark has outdated the precondition of a command")
	}
}
