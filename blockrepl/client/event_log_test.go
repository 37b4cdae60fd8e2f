package client

import (
	"fmt"
	"reflect"
	"testing"
	"time"
)

func at(second int) time.Time { return time.Unix(1_797_000_000+int64(second), 0).UTC() }

func TestEventFromSeveralServersIsReportedOnce(t *testing.T) {
	inSync := func(server string, second, number int, value string, heard bool) StateChange {
		return StateChange{Server: server, Time: at(second), Heard: heard, Order: fmt.Sprint(number), Fact: "u in-sync c=" + value,
			Text: fmt.Sprintf("%s %d %s", server, number, value)}
	}
	start := StateChange{Server: "a", Time: at(3), Text: "a started"}
	r := (&Client{}).ReadEvents(EventQuery{})
	for i, c := range []struct {
		list []StateChange
		want string
	}{
		{[]StateChange{
			inSync("a", 1, 2, "no", false), inSync("a", 5, 4, "yes", false), start,
			// b's clock is late, and it missed a roster.
			inSync("b", 4, 3, "no", true), inSync("b", 8, 4, "yes", true),
		}, "[a 2 no a started a 4 yes]"},
		{[]StateChange{inSync("c", 9, 4, "yes", true)}, "[]"},       // heard late
		{[]StateChange{inSync("c", 9, 3, "no", true)}, "[]"},        // later still
		{[]StateChange{inSync("b", 10, 6, "no", true)}, "[b 6 no]"}, // a is gone
		{[]StateChange{inSync("a", 10, 6, "no", false)}, "[]"},
		{[]StateChange{start}, "[a started]"}, // a server's own is never the same
	} {
		got := []string{}
		for _, e := range r.dropDuplicates(c.list) {
			got = append(got, e.Text)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("step %d: got %v, want %s", i, got, c.want)
		}
	}
}

func TestRecurringEventIsReportedAgain(t *testing.T) {
	full := func(server string, second int) StateChange {
		return StateChange{Server: server, Time: at(second), Fact: "u writes=wait"}
	}
	got := (&Client{}).ReadEvents(EventQuery{}).dropDuplicates([]StateChange{full("a", 1), full("b", 2), full("a", 300)})
	if len(got) != 2 || !got[1].Time.Equal(at(300)) {
		t.Errorf("got %+v", got)
	}
}

func TestServerWithAReasonTakesPrecedence(t *testing.T) {
	fact := func(server string, second int, heard bool) StateChange {
		return StateChange{Server: server, Time: at(second), Heard: heard, Order: "1", Fact: "u master=2.b"}
	}
	got := (&Client{}).ReadEvents(EventQuery{}).dropDuplicates([]StateChange{fact("a", 1, true), fact("b", 2, false), fact("c", 1, true)})
	if len(got) != 1 || got[0].Server != "b" {
		t.Errorf("got %+v", got)
	}
}

func TestEventQueryRoundTripsThroughAURL(t *testing.T) {
	q := EventQuery{Volume: "vol 0&x", Since: at(1), After: map[string]int64{"a": 12, "b": 1 << 60}}
	if got, err := ParseEventQuery(q.Values()); err != nil || !reflect.DeepEqual(got, q) {
		t.Errorf("got %+v, %v, want %+v", got, err, q)
	}
	for _, bad := range []map[string][]string{{"since": {"soon"}}, {"after": {"a"}}, {"after": {"a:x"}}} {
		if _, err := ParseEventQuery(bad); err == nil {
			t.Errorf("%v is accepted", bad)
		}
	}
}
