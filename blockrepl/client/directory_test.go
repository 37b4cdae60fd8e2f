package client

import (
	"fmt"
	"slices"
	"testing"
)

func TestServerListFollowsOneVolume(t *testing.T) {
	var l ServerList
	given := []Addr{"a:1"}
	l.learn(Directory{ID: "00000000-0000-0000-0000-000000000000"})
	l.learn(Directory{ID: "x", Servers: []Addr{"a:1", "b:1", "unix:/run/nbd", "no port"}})
	l.learn(Directory{ID: "x", Servers: []Addr{"d:1"}})
	l.learn(Directory{ID: "namesake", Servers: []Addr{"e:1"}})
	if got, want := l.With(given), []Addr{"a:1", "d:1", "b:1"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := l.ID(); got != "x" {
		t.Errorf("got the id %q, want x", got)
	}
	for i := range 100 {
		l.learn(Directory{ID: "x", Servers: []Addr{Addr(fmt.Sprint("f:", i))}})
	}
	if got := l.With(given); len(got) != 1+learnedMax || got[1] != "f:99" {
		t.Errorf("after many moves: %v", got)
	}
}
