package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

var a, b, c, d = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c"), record.MustServerID("d")

// cluster returns the relays of a, b and c. Server d hangs.
func cluster() map[record.ServerID]*Relay {
	relays := map[record.ServerID]*Relay{}
	for _, id := range []record.ServerID{a, b, c} {
		relays[id] = New(Config{Self: id, Carry: func(ctx context.Context, to record.ServerID, deliver func(context.Context, *Relay)) error {
			if to == d {
				<-ctx.Done()
				return &NoReplyError{ctx.Err()}
			}
			deliver(ctx, relays[to])
			return nil
		}})
		relays[id].SetHandler(http.NotFoundHandler())
	}
	return relays
}

type order struct {
	Name string `json:"name"`
}

type question struct {
	Reach int  `json:"reach,string"`
	Space Flag `json:"space,omitzero"`
}

// wantForm checks that a call is sent as sent, which is what the previous release sends, and that its answer travels as answered.
func wantForm[Request any](t *testing.T, rt Route[Request, int], q Request, sent, answered string) {
	t.Helper()
	relays := cluster()
	relays[b].SetHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if got := fmt.Sprintf("%s %s %s", r.Method, r.URL.RequestURI(), body); got != sent {
			t.Errorf("sent %s, want %s", got, sent)
		}
		fmt.Fprint(w, answered)
	}))
	rt.Serve(relays[c], func(ctx context.Context, got Request) (int, error) {
		if call := CallOf(ctx); !reflect.DeepEqual(got, q) || call.From != a || call.Volume != rt.volume {
			t.Errorf("%s arrives as %+v in %+v", sent, got, call)
		}
		return 7, nil
	})
	for _, to := range []record.ServerID{b, c} {
		if n, err := rt.Call(t.Context(), relays[a], to, q); n != 7 || err != nil {
			t.Errorf("%s at %s: got %d, %v; want 7", sent, to, n, err)
		}
	}
	if got, _ := encodeAnswer(7); string(got) != answered {
		t.Errorf("%s is answered with %s, want %s", sent, got, answered)
	}
}

func TestCallsHaveTheFormOfThePreviousRelease(t *testing.T) {
	q := order{"v/1"}
	wantForm(t, Route[order, int]{Path: "/peer/x"}, q, `POST /peer/x {"name":"v/1"}`, "7")
	wantForm(t, Route[question, int]{Path: "GET /v1/volumes/{name}/x?own"}.On("v 1", record.VolumeID{}), question{3, true},
		"GET /v1/volumes/v%201/x?own=&reach=3&space= ", "7")
	wantForm(t, Route[order, int]{Path: "GET /v1/volumes/{name}/x", Parameter: "q"}.On("v", record.VolumeID{1}), order{"n"},
		"GET /v1/volumes/v/x?q=%7B%22name%22%3A%22n%22%7D&uuid="+record.VolumeID{1}.String()+" ", "7")
	wantForm(t, Route[url.Values, int]{Path: "GET /v1/x"}, url.Values{"after": {"a", "b"}}, "GET /v1/x?after=a&after=b ", "7")
}

func TestOnlyAMatchingRequestOfAServerIsACall(t *testing.T) {
	r := New(Config{Self: a})
	none := func(context.Context, None) (None, error) { return None{}, nil }
	Route[None, None]{Path: "GET /v1/volumes/{name}/list?own"}.Serve(r, none)
	for q, want := range map[[3]string]bool{
		{"GET", "/v1/volumes/v/list?own"}:          true,
		{"GET", "/v1/volumes/v/list"}:              false,
		{"POST", "/v1/volumes/v/list?own"}:         false,
		{"GET", "/v1/volumes/v/w/list?own"}:        false,
		{"GET", "/v1/volumes/v/list?own&passed=b"}: false,
		{"GET", "/v1/volumes/v/list?own&sought=b"}: false,
	} {
		in := newInbound(wire.Ask{Method: q[0], Path: q[1], Body: []byte(q[2])})
		if got := r.handler(in.calls) != nil; got != want {
			t.Errorf("%q is a call: %v, want %v", q, got, want)
		}
	}
	in := newInbound(wire.Ask{Method: "GET", Path: "/v1/volumes/v/list?own&uuid=x"})
	if got := r.serve(t.Context(), b, r.handler(in.calls), in); got.Status == http.StatusOK {
		t.Error("a malformed uuid falls back to the name")
	}
}

func TestLocalCallIsAGoCall(t *testing.T) {
	r, rt := New(Config{Self: a}), Route[chan int, chan int]{Path: "/x"} // JSON cannot carry these
	rt.Serve(r, func(_ context.Context, q chan int) (chan int, error) { return q, io.EOF })
	sent := make(chan int)
	if got, err := rt.Call(t.Context(), r, a, sent); got != sent || !errors.Is(err, io.EOF) {
		t.Errorf("got %v, %v; want the function's own results", got, err)
	}
}

func TestCallDistinguishesAnswersRefusalsAndMissingRoutes(t *testing.T) {
	relays, mux := cluster(), http.NewServeMux()
	relays[b].SetHandler(mux)
	for path, a := range map[string]struct {
		status int
		body   string
	}{"/seven": {200, "7"}, "/garbled": {200, "x"}, "/busy": {503, `{"error":"busy","code":"refused"}`}, "/absent": {404, `{"error":"no volume"}`}, "/broken": {500, "x"}} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(a.status)
			fmt.Fprint(w, a.body)
		})
	}
	for path, want := range map[string]string{
		"/seven": "7 <nil>", "/garbled": "0 *relay.UnknownError", "/unknown": "0 *relay.UnsupportedError",
		"/busy": "0 *client.CommandError", "/absent": "0 *client.CommandError", "/broken": "0 *relay.UnknownError",
	} {
		if n, err := (Route[None, int]{Path: "GET " + path}).Call(t.Context(), relays[a], b, None{}); fmt.Sprintf("%d %T", n, err) != want {
			t.Errorf("%s: got %d and %T (%[3]v), want %s", path, n, err, want)
		}
	}
	if raw, err := (Route[None, Bytes]{Path: "GET /garbled"}).Call(t.Context(), relays[a], b, None{}); string(raw) != "x" || err != nil {
		t.Errorf("got %q, %v; want the bytes", raw, err)
	}
}

// Bug: an operator's `backup wait` took a server of 0.5.0 for one that refuses to answer, and never ended.
func TestMissingRouteIsRecognizedWithoutAnAdminsRights(t *testing.T) {
	for right, want := range map[string]string{"manage-servers": "*relay.UnsupportedError", "override": "*client.CommandError"} {
		relays := cluster()
		relays[b].SetHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprintf(w, `{"error":"no","code":"refused","lacks_right":%q}`, right)
		}))
		if _, err := (Route[None, None]{Path: "/peer/new"}).Call(t.Context(), relays[a], b, None{}); fmt.Sprintf("%T", err) != want {
			t.Errorf("without the right %s: got %T, want %s", right, err, want)
		}
	}
}

// Bug: the refusals of two servers were joined as text, which lost their code.
func TestAllKeepsTheErrorOfEachServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		relays, rt := cluster(), Route[None, int]{Path: "/x"}.Within(time.Second)
		for id, r := range relays {
			r.SetClassifier(func(err error) (int, client.CommandError) {
				return http.StatusNotFound, client.CommandError{Text: err.Error(), Code: client.CodeNotFound}
			})
			rt.Serve(r, func(context.Context, None) (int, error) {
				if id == a {
					return 7, nil
				}
				return 0, fmt.Errorf("%s lacks it", id)
			})
		}
		replies := rt.All(t.Context(), relays[a], []record.ServerID{d, c, b, a}, None{})
		if got := fmt.Sprint(replies.Answers(), replies.Failed()); got != "map[a:7] [d c b]" {
			t.Errorf("answers and failures: %s", got)
		}
		err := replies.Err()
		e, _ := errors.AsType[*client.CommandError](err)
		if e == nil || e.Code != client.CodeNotFound || errors.Is(err, context.DeadlineExceeded) || err.Error() != "context deadline exceeded; c lacks it; b lacks it" {
			t.Errorf("got %v with the refusal %+v, want all texts and the code of the refusals", err, e)
		}
		if err := replies[:1].Err(); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a silent server alone: %v", err)
		}
		began := time.Now()
		for from := range rt.Each(t.Context(), relays[a], []record.ServerID{d, b, a}, None{}) {
			if from != a {
				t.Errorf("an answer of %s, which has failed", from)
			}
			break
		}
		if time.Since(began) > 0 {
			t.Error("Each has waited for a server that hangs")
		}
	})
}

func TestUnknownOutcomeNeverHasTheTypeOfARefusal(t *testing.T) {
	relays, rt := cluster(), Route[None, Bytes]{Path: "/peer/x"}
	for _, row := range []struct {
		answer Bytes
		err    error
		want   client.Outcome
	}{
		{nil, replica.ErrRefused, client.OutcomeRefused},
		{nil, fmt.Errorf("convert: %w", replica.ErrFenced), client.OutcomeUnknown},
		{nil, context.Canceled, client.OutcomeUnknown},
		{nil, replica.ErrIncomplete, client.OutcomeIncomplete},
		{make(Bytes, answerMax+1), nil, client.OutcomeUnknown},
	} {
		for _, to := range []record.ServerID{a, b} {
			if to == a && row.err == nil {
				continue // a Go call has no limit
			}
			rt.Serve(relays[to], func(context.Context, None) (Bytes, error) { return row.answer, row.err })
			_, err := rt.Command(t.Context(), relays[a], to, None{})
			_, typedAsRefusal := errors.AsType[*client.CommandError](err)
			if got := client.OutcomeOf(err); got != row.want || typedAsRefusal == (got == client.OutcomeUnknown) {
				t.Errorf("%v at %s: got %s as a %T, want %s", row.err, to, got, err, row.want)
			}
		}
	}
}
