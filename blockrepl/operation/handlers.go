package operation

import (
	"context"
	"net/http"
	"net/url"
	"reflect"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Handler runs an operation, and says which types it reads and writes. The functions in this file derive the types from
// the function that does the work.
type Handler struct {
	Request, Answer reflect.Type // of the JSON bodies; nil if there is no body, or if it is not JSON
	// RequestMedia and AnswerMedia are the media types of bodies that are not one JSON value.
	RequestMedia, AnswerMedia string
	// Also lists the types that the answer has in place of Answer if certain parameters are given.
	Also []reflect.Type

	// Serve, if set, answers over HTTP in place of Run. Without either, the program serves the route.
	Run   Run
	Serve http.HandlerFunc
	// Finish, if not nil, is the last step of a command that has succeeded. It runs on the server that the sender has asked,
	// wherever Run has ended up.
	Finish func(*Input)
}

// Run runs an admitted request. It returns the report, or a Forward if another server must run the request.
type Run func(context.Context, *Input) (any, error)

// None is the type of a body that is absent, or that is not JSON.
type None struct{}

// TypeOf returns the type T, or nil for None.
func TypeOf[T any]() reflect.Type {
	if t := reflect.TypeFor[T](); t != reflect.TypeFor[None]() {
		return t
	}
	return nil
}

// Answering returns h with the media type of its answer.
func (h Handler) Answering(media string) Handler {
	h.AnswerMedia = media
	return h
}

// Or returns h with a further type that its answer may have.
func (h Handler) Or(answer reflect.Type) Handler {
	h.Also = append(h.Also, answer)
	return h
}

// Around returns h with a function that sees each request before h chooses a server.
func (h Handler) Around(do func(ctx context.Context, in *Input, next Run) (any, error)) Handler {
	next := h.Run
	h.Run = func(ctx context.Context, in *Input) (any, error) { return do(ctx, in, next) }
	return h
}

// Finishing returns h with its Finish.
func (h Handler) Finishing(do func(*Input)) Handler {
	h.Finish = do
	return h
}

// Raw returns the Handler of a function that writes the answer itself, such as a stream. Call cannot run it.
func Raw[Body, Answer any](serve http.HandlerFunc) Handler {
	return Handler{Request: TypeOf[Body](), Answer: TypeOf[Answer](), Serve: serve}
}

func typed[Body, Report any](run Run) Handler {
	return Handler{Request: TypeOf[Body](), Answer: TypeOf[Report](), Run: run}
}

// Get returns the Handler of a query that the receiving server answers itself.
func Get[Answer any](do func(context.Context, *Input) (Answer, error)) Handler {
	return typed[None, Answer](func(ctx context.Context, in *Input) (any, error) { return do(ctx, in) })
}

// Resource returns the Handler of a command that the receiving server runs itself, and that reads its Input.
func Resource[Body, Answer any](do func(context.Context, *Input, Body) (Answer, error)) Handler {
	return typed[Body, Answer](func(ctx context.Context, in *Input) (any, error) {
		q, err := admit[Body](ctx, nil, in)
		if err != nil {
			return nil, err
		}
		return do(ctx, in, q)
	})
}

// Strict returns h, except that a change which fails with client.CauseUnclassified has an unknown outcome. The API
// applies it to every route that Changes something.
func (h Handler) Strict() Handler {
	return h.Around(func(ctx context.Context, in *Input, next Run) (any, error) {
		report, err := next(ctx, in)
		if err != nil {
			err = unknownUnlessExplained(err)
		}
		return report, err
	})
}

// Here returns the Handler of a command that the receiving server runs itself, without forwarding it. The handler logs
// a failure under the name what.
func Here[Body, Report any](what string, do func(context.Context, Body) (Report, error)) Handler {
	return typed[Body, Report](func(ctx context.Context, in *Input) (report any, err error) {
		q, err := admit[Body](ctx, nil, in)
		if err == nil {
			report, err = do(ctx, q)
		}
		if err == nil {
			err = FailureIn(report, in.DryRun)
		}
		if err != nil {
			in.Host.Log.Warn(FailureMessage(err), "command", what, "err", err)
		}
		return report, err
	})
}

// OnVolume returns the Handler of a command that needs a server with the volume {name}.
func OnVolume[Body, Report any](do func(context.Context, *volume.Volume, Body) (Report, error)) Handler {
	return typed[Body, Report](func(ctx context.Context, in *Input) (report any, err error) {
		if in.Route.Forwardable {
			if forward, ok := in.toHolder(ctx, relay.Sought); ok {
				return forward, nil
			}
		}
		v, err := in.Volume(ctx)
		if err != nil {
			return nil, err
		}
		log := in.Host.Log.With("volume", v.Name())
		what := in.Route.Name
		q, err := admit[Body](ctx, v, in)
		if err == nil {
			report, err = do(ctx, v, q)
		}
		if to := in.elsewhere(err); !to.IsZero() {
			log.Info("command passed on", "command", what, "server", to.String())
			return in.PassTo(to, err.Error()+"; "), nil
		}
		if in.Route.Repeatable && stoppedBeforeEffect(err) {
			if forward, ok := in.toHolder(ctx, relay.Sought); ok {
				return forward, nil
			}
		}
		if err != nil {
			log.Warn(FailureMessage(err), "command", what, "err", err)
			return nil, in.Host.withAdvice(ctx, v, err)
		}
		if err := FailureIn(report, in.DryRun); err != nil {
			log.Warn(FailureMessage(err), "command", what, "err", err)
			return nil, err
		}
		if !in.DryRun {
			log.Info("command done", "command", what)
		}
		return report, nil
	})
}

// GetOnVolume returns the Handler of a query that needs a server with the volume {name}.
func GetOnVolume[Answer any](do func(context.Context, *volume.Volume, url.Values) (Answer, error)) Handler {
	return typed[None, Answer](func(ctx context.Context, in *Input) (any, error) {
		if in.Route.Forwardable {
			if forward, ok := in.toHolder(ctx, relay.Passed); ok {
				return forward, nil
			}
		}
		v, err := in.Volume(ctx)
		if err != nil {
			return nil, err
		}
		answer, err := do(ctx, v, in.Query)
		if err != nil {
			return nil, in.Host.withAdvice(ctx, v, err)
		}
		return answer, nil
	})
}

// RawOnVolume is like GetOnVolume, for a function that writes an Answer itself, or fails. Call cannot run it.
func RawOnVolume[Answer any](do func(http.ResponseWriter, *http.Request, *volume.Volume) error) Handler {
	return Raw[None, Answer](func(w http.ResponseWriter, r *http.Request) {
		InputOf(r.Context()).Host.Serve(w, r, GetOnVolume(func(_ context.Context, v *volume.Volume, _ url.Values) (None, error) {
			return None{}, do(w, r, v)
		}))
	})
}

// AboutVolume returns the Handler of a command about the volume {name} that involves several servers. If has reports
// false, the request is forwarded to a server with the volume. With a nil has, any server can run it.
func AboutVolume[Body, Report any](do func(context.Context, Target, Body) (Report, error), has func(Target) bool) Handler {
	return typed[Body, Report](func(ctx context.Context, in *Input) (report any, err error) {
		t := in.Target
		if in.Undecoded == nil && has != nil && !has(t) && !in.Query.Has(relay.Passed) {
			if to, ok := in.Host.Holder(ctx, t, in.Route.PathNames == Removed || strings.Contains(t.Name, "~")); ok {
				return in.PassTo(to, ""), nil
			}
		}
		q, err := admit[Body](ctx, in.Host.Local(t), in)
		if err == nil {
			report, err = do(ctx, t, q)
		}
		if err != nil {
			in.Host.Log.Warn(FailureMessage(err), "command", in.Route.Name, "volume", t.Name, "err", err)
		}
		return report, err
	})
}

// admit returns the request of in, unless it is malformed or a feature objects to it.
func admit[Body any](ctx context.Context, v *volume.Volume, in *Input) (q Body, err error) {
	if in.Undecoded != nil {
		return q, in.Undecoded
	}
	if in.Body != nil {
		q = *in.Body.(*Body)
	}
	return q, in.Host.checkGuards(ctx, v, in)
}

// UnlessStandby wraps an operator's command so that it is refused if the volume is a standby. A witness skips the
// check, because it never learns of an activation. It forwards or refuses the command as for any other volume.
func UnlessStandby[Body, Report any](do func(context.Context, *volume.Volume, Body) (Report, error)) func(context.Context, *volume.Volume, Body) (Report, error) {
	return func(ctx context.Context, v *volume.Volume, q Body) (none Report, err error) {
		if err := v.CheckNoStandby(); err != nil && v.State().HasCopy {
			return none, err
		}
		return do(ctx, v, q)
	}
}
