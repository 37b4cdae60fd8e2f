package events

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// Comes from: each command that runs on this server, and each call that another server makes for a command. Does:
// remembers who is doing what. Goes to: the field Actor of the events that such a command causes.
//
// Most events come from a volume's state machine, which knows no identities. An event is therefore matched to a command
// by its volume and its kind.

// aftermath is how long a command's events may follow its end on this server.
const aftermath = 2 * time.Second

// Actors knows for whom this server is working. The zero value is ready to use, and safe for concurrent use.
type Actors struct {
	mu   sync.Mutex
	work map[string]*work
	// causes lists the kinds of events that each command causes. The commands are named as in the audit trail.
	causes map[string][]client.EventKind
}

// Declare says which kinds of events each command causes.
func (a *Actors) Declare(causes map[string][]client.EventKind) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.causes = causes
}

// work is what one actor does with one command.
type work struct {
	actor   string
	command string
	volumes []string
	running int
	ended   time.Time // of the last part that may have had an effect
}

func (w *work) isOver() bool { return w.running == 0 && time.Since(w.ended) > aftermath }

// Begin notes that the server works on the command in id. The caller must call end, and says there whether the work may
// have had an effect.
func (a *Actors) Begin(actor string, id access.Identity) (end func(effect bool)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.causes[id.Command] == nil {
		return func(bool) {}
	}
	key := strings.Join(append([]string{actor, id.Command}, id.Volumes...), "\n")
	if a.work == nil {
		a.work = map[string]*work{}
	}
	maps.DeleteFunc(a.work, func(_ string, w *work) bool { return w.isOver() })
	w := a.work[key]
	if w == nil {
		w = &work{actor: actor, command: id.Command, volumes: id.Volumes}
		a.work[key] = w
	}
	w.running++
	return func(effect bool) {
		a.mu.Lock()
		defer a.mu.Unlock()
		w.running--
		if effect {
			w.ended = time.Now()
		}
	}
}

// Of returns who has caused an event. It returns "" if no command has, or if the commands of several actors may have.
func (a *Actors) Of(e *client.StateChange) string {
	isVolume := func(name string) bool { return access.BaseName(name) == access.BaseName(e.Volume) }
	var running, ended []string
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, w := range a.work {
		switch {
		case w.isOver() || !slices.Contains(a.causes[w.command], e.Kind):
		case len(w.volumes) > 0 && !slices.ContainsFunc(w.volumes, isVolume):
		case w.running > 0:
			running = append(running, w.actor)
		default:
			ended = append(ended, w.actor)
		}
	}
	if len(running) == 0 {
		running = ended
	}
	slices.Sort(running)
	if names := slices.Compact(running); len(names) == 1 {
		return names[0]
	}
	return ""
}
