package client

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// EventLog is the answer to GET /v1/events/log: the events that each server keeps.
type EventLog struct {
	Servers []ServerEvents `json:"servers"` // sorted by server
}

// ServerEvents holds the events of one server.
type ServerEvents struct {
	Server string        `json:"server"`          // the server's id
	Error  string        `json:"error,omitempty"` // why the server was not asked, or has not answered
	Last   int64         `json:"last"`            // the newest StateChange.ID in the server's log
	Events []StateChange `json:"events"`          // the oldest first
}

// EventQuery selects events.
type EventQuery struct {
	Volume string    // "" selects the events of all volumes and of the servers themselves
	Since  time.Time // zero selects all events that are kept
	// After maps a server's id to an event ID, and selects only that server's later events. It overrides Since.
	After map[string]int64
}

// Values are the parameters of GET /v1/events/log.
func (q *EventQuery) Values() url.Values {
	v := url.Values{}
	if q.Volume != "" {
		v.Set("volume", q.Volume)
	}
	if !q.Since.IsZero() {
		v.Set("since", q.Since.Format(time.RFC3339Nano))
	}
	for server, id := range q.After {
		v.Add("after", server+":"+strconv.FormatInt(id, 10))
	}
	return v
}

// ParseEventQuery is the inverse of Values.
func ParseEventQuery(v url.Values) (q EventQuery, err error) {
	q.Volume = v.Get("volume")
	if text := v.Get("since"); text != "" {
		if q.Since, err = time.Parse(time.RFC3339Nano, text); err != nil {
			return q, fmt.Errorf("since %q: want a time such as 2026-01-31T15:04:05Z", text)
		}
	}
	for _, text := range v["after"] {
		server, id, _ := strings.Cut(text, ":")
		n, err := strconv.ParseInt(id, 10, 64)
		if err != nil {
			return q, fmt.Errorf("after %q: want SERVER:ID", text)
		}
		if q.After == nil {
			q.After = map[string]int64{}
		}
		q.After[server] = n
	}
	return q, nil
}

// EventLog returns the logs of all servers, or only that of c.Server. Several may contain the same event; an
// [EventReader] drops the duplicates.
func (c *Client) EventLog(ctx context.Context, q EventQuery) (EventLog, error) {
	return get[EventLog](ctx, c, "/v1/events/log?"+q.Values().Encode())
}

// EventReader reads the event logs of a cluster and returns each event once. It remains usable after errors
// and server restarts.
type EventReader struct {
	ask   func(context.Context, EventQuery) (EventLog, error)
	query EventQuery
	seen  map[string]StateChange // the last event for each TOPIC of StateChange.Fact
}

// ReadEvents returns an EventReader without sending a request.
func (c *Client) ReadEvents(q EventQuery) *EventReader { return NewEventReader(c.EventLog, q) }

// NewEventReader returns an EventReader that fetches the logs with ask.
func NewEventReader(ask func(context.Context, EventQuery) (EventLog, error), q EventQuery) *EventReader {
	q.After = map[string]int64{}
	return &EventReader{ask: ask, query: q, seen: map[string]StateChange{}}
}

// Next returns the events since the last call in time order, and the error of each server that did not
// answer. It does not wait for events.
func (r *EventReader) Next(ctx context.Context) (list []StateChange, silent map[string]string, err error) {
	log, err := r.ask(ctx, r.query)
	if err != nil {
		return nil, nil, err
	}
	silent = map[string]string{}
	for _, s := range log.Servers {
		if s.Error != "" {
			silent[s.Server] = s.Error
			continue
		}
		r.query.After[s.Server] = s.Last
		list = append(list, s.Events...)
	}
	return r.dropDuplicates(list), silent, nil
}

// sameEventWindow is the time within which two reports with the same Fact and no Order count as one event. A later report
// counts as a recurrence, because the event that ended the first occurrence may be missing, for example if a server was
// killed.
const sameEventWindow = time.Minute

// dropDuplicates removes the duplicates from list: events that another server, or an earlier call, has already reported. It
// returns the rest in time order.
func (r *EventReader) dropDuplicates(list []StateChange) []StateChange {
	slices.SortStableFunc(list, func(a, b StateChange) int {
		return cmp.Or(cmp.Compare(a.Order, b.Order), cmp.Compare(heardLast(a), heardLast(b)), a.Time.Compare(b.Time))
	})
	// Only a server that took part in a command knows its actor, and the report that is kept may be another's.
	actors := map[[2]string]string{}
	for _, e := range list {
		if e.Actor != "" && e.Fact != "" {
			actors[[2]string{e.Fact, e.Order}] = e.Actor
		}
	}
	for i := range list {
		list[i].Actor = cmp.Or(list[i].Actor, actors[[2]string{list[i].Fact, list[i].Order}])
	}
	list = slices.DeleteFunc(list, func(e StateChange) bool {
		topic, _, ok := strings.Cut(e.Fact, "=")
		if !ok {
			return false
		}
		last := r.seen[topic]
		if e.Order < last.Order { // outdated: it comes from a server that learned of the change late
			return true
		}
		r.seen[topic] = e
		return last.Fact == e.Fact && (e.Order != "" || e.Time.Sub(last.Time).Abs() < sameEventWindow)
	})
	slices.SortStableFunc(list, func(a, b StateChange) int { return a.Time.Compare(b.Time) })
	return list
}

// heardLast is a sort key that puts the report of the server that acted before those of servers that only heard of the
// event, because the former includes the reason.
func heardLast(e StateChange) int {
	if e.Heard {
		return 1
	}
	return 0
}
