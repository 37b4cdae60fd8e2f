package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"reflect"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: a row of the table of routes. Does: turns a typed function into the row's Handler, which decodes the
// request, forwards it if another server must run it, and answers. Goes to: that function.

// none is the type of a body that is absent, or that is not JSON.
type none struct{}

func typeOf[T any]() reflect.Type {
	if t := reflect.TypeFor[T](); t != reflect.TypeFor[none]() {
		return t
	}
	return nil
}

// raw returns the Handler of a function that reads and writes the bodies itself.
func raw[Body, Answer any](serve http.HandlerFunc) Handler {
	return Handler{Request: typeOf[Body](), Answer: typeOf[Answer](), serve: serve}
}

// byProgram returns the Handler of a route that the program serves; see API.Handle.
func byProgram[Body, Answer any]() Handler { return raw[Body, Answer](nil) }

// answering returns h with the media type of its answer.
func (h Handler) answering(media string) Handler {
	h.AnswerMedia = media
	return h
}

// or returns h with a further type that its answer may have.
func (h Handler) or(answer reflect.Type) Handler {
	h.Also = append(h.Also, answer)
	return h
}

// get returns the Handler of a query that the receiving server answers itself.
func get[Answer any](do func(*http.Request) (Answer, error)) Handler {
	return raw[none, Answer](func(w http.ResponseWriter, r *http.Request) {
		found, err := do(r)
		answerOrRefuse(w, found, err)
	})
}

// here returns the Handler of a command that the receiving server runs itself, without forwarding it. The handler logs
// a failure under the name what.
func here[Body, Report any](d *API, what string, do func(context.Context, Body) (Report, error)) Handler {
	return raw[Body, Report](func(w http.ResponseWriter, r *http.Request) {
		var q Body
		var report Report
		err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q)
		if err == nil {
			report, err = do(r.Context(), q)
		}
		if err != nil {
			d.opt.Logger.Warn(failureMessage(err), "command", what, "err", err)
		}
		requestOf(r).Outcome.Failure = failureIn(report)
		answerOrRefuse(w, report, err)
	})
}

// command returns the Handler of a command that needs a server with the volume {name}.
func command[Body, Report any](d *API, do func(context.Context, *volume.Volume, Body) (Report, error)) Handler {
	return raw[Body, Report](func(w http.ResponseWriter, r *http.Request) {
		request := requestOf(r)
		what := request.Route.verb()
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err == nil && request.Route.forwardable && d.forwardToHolder(w, r, relay.Sought, body) {
			return
		}
		if err == nil && what == "verify" && d.verifyElsewhere(w, r, body) {
			return
		}
		v := d.find(w, r)
		if v == nil {
			return
		}
		log := d.opt.Logger.With("volume", v.Name())
		var q Body
		if err == nil {
			err = readBody(bytes.NewReader(body), &q)
		}
		if p, ok := any(&q).(*client.PromoteRequest); ok {
			p.Automatic = r.URL.Query().Has(client.AutomaticParameter)
		}
		var report Report
		if err == nil {
			report, err = do(r.Context(), v, q)
		}
		if to := elsewhere(r, err); !to.IsZero() {
			log.Info("command passed on", "command", what, "server", to.String())
			d.forwardTo(w, r, to, d.forwardedPath(targetOf(r), what), body, err.Error()+"; ")
			return
		}
		if request.Route.repeatable && stoppedBeforeEffect(err) && d.forwardToHolder(w, r, relay.Sought, body) {
			return
		}
		if err != nil {
			log.Warn(failureMessage(err), "command", what, "err", err)
			d.refuseWithAdvice(r.Context(), w, v, err)
			return
		}
		request.Outcome.Failure = failureIn(report)
		if failure := request.Outcome.Failure; failure != nil {
			log.Warn(failureMessage(failure), "command", what, "err", failure.Text)
		} else if !request.DryRun {
			log.Info("command done", "command", what)
		}
		answer(w, report)
	})
}

// query returns the Handler of a query that needs a server with the volume {name}. do writes an Answer, or fails.
func query[Answer any](d *API, do func(http.ResponseWriter, *http.Request, *volume.Volume) error) Handler {
	return raw[none, Answer](func(w http.ResponseWriter, r *http.Request) {
		if requestOf(r).Route.forwardable && d.forwardToHolder(w, r, relay.Passed, nil) {
			return
		}
		v := d.find(w, r)
		if v == nil {
			return
		}
		if err := do(w, r, v); err != nil {
			d.refuseWithAdvice(r.Context(), w, v, err)
		}
	})
}

// cluster returns the Handler of a command about the volume {name} that involves several servers. If has reports
// false, the request is forwarded to a server with the volume. With a nil has, any server can run it.
func cluster[Body, Report any](d *API, do func(context.Context, target, Body) (Report, error), has func(target) bool) Handler {
	return raw[Body, Report](func(w http.ResponseWriter, r *http.Request) {
		what := requestOf(r).Route.verb()
		t := targetOf(r)
		var q Body
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err == nil {
			err = readBody(bytes.NewReader(body), &q)
		}
		if err == nil && has != nil && !has(t) && !r.URL.Query().Has(relay.Passed) {
			if to, ok := d.holder(r.Context(), t, what == "restore" || strings.Contains(t.name, "~")); ok {
				d.forwardTo(w, r, to, d.forwardedPath(t, what), body, "")
				return
			}
		}
		var report Report
		if err == nil {
			report, err = do(r.Context(), t, q)
		}
		if err != nil {
			d.opt.Logger.Warn(failureMessage(err), "command", "volume "+what, "volume", t.name, "err", err)
		}
		answerOrRefuse(w, report, err)
	})
}

func answerOrRefuse(w http.ResponseWriter, report any, err error) {
	if err != nil {
		refuse(w, err)
		return
	}
	answer(w, report)
}

func answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", mediaType)
	// An error here means that the client has gone.
	_ = json.NewEncoder(w).Encode(v)
}

func answerError(w http.ResponseWriter, status int, e client.CommandError) {
	w.Header().Set("Content-Type", mediaType)
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(e) // an error means that the client has gone
}
