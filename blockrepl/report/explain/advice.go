package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Advice formats advice as one line, with "or" between alternatives and "then" between steps.
func (s Speaker) Advice(list []health.Advice) string { return s.Next(list).Text }

// Next is like Advice, but also returns the operations with their arguments.
func (s Speaker) Next(list []health.Advice) (all client.Advice) {
	for i := range list {
		if i > 0 && list[i].Then && list[i-1].Do == health.DoStop {
			s.Passes = nil // The previous step stops this server, so it cannot forward the commands of later steps.
		}
		separator := "; or "
		if list[i].Then {
			separator = "; then "
		} else if health.Actions[list[i].Do].Operation != "" && condition(&list[i], "") != "" {
			separator = "; or, "
		}
		all = finding.Join(separator, all, s.advice(&list[i]))
	}
	return all
}

// advice returns one step of a list of advice.
func (s Speaker) advice(a *health.Advice) client.Advice {
	step := health.Actions[a.Do]
	if step.Operation == "" {
		act := finding.Manual(s.fill(step.Sentence, a))
		if a.Do == health.DoReach {
			look := finding.On(roster.Strings(a.Servers), finding.Run("status", s.Volume))
			return finding.Advise("see whether one is the master, on %s: %v; then %v", s.list(a.Servers, "or"), look, act)
		}
		return act
	}
	arguments := []string{s.Volume}
	for _, word := range step.Arguments {
		arguments = append(arguments, s.fill(word, a))
	}
	where, flags := s.place(a)
	run := finding.Run(step.Operation, slices.Concat(arguments, a.Flags, flags)...)
	if flags == nil {
		run = finding.On(s.targets(a), run)
	}
	off := s.list(a.Off, "and")
	return finding.Advise("%s%v", s.fill(before(a, off, where), a), finding.Asserting(s.fill(assertion(a, off), a), run))
}

// targets returns the servers of which one must get the advised command, or nil if they are not known.
func (s Speaker) targets(a *health.Advice) []string {
	switch {
	case a.Do == health.DoResolve:
		return roster.Strings(a.Servers[:1])
	case len(a.At) > 0:
		return roster.Strings(a.At)
	case a.Highest || s.Self.IsZero():
		return nil
	}
	return []string{s.Self.String()}
}

// assertion returns the fact that the operator asserts by running the advised command, or "". off names the servers of
// a.Off.
func assertion(a *health.Advice, off string) string {
	if fact := unverifiable(a, off); fact != "" {
		return fact
	}
	if what := purpose(a); what != "" && (a.Loss || a.Do == health.DoResolve || a.Do == health.DoInit) {
		return "you want to " + what
	}
	return ""
}

// fill replaces the placeholders in a template about a.
func (s Speaker) fill(text string, a *health.Advice) string {
	first := ""
	id := ""
	other := ""
	path := ""
	if len(a.Servers) > 0 {
		first = s.name(a.Servers[0])
		id = a.Servers[0].String()
	}
	if len(a.Servers) > 1 {
		other = s.name(a.Servers[1])
	}
	if pool, ok := strings.CutPrefix(a.Path, "lvm:"); ok {
		path = ", in thin pool " + pool + ", for example with lvextend"
	} else if a.Path != "" {
		path = ", in the file system of " + a.Path
	}
	return strings.NewReplacer(
		"{volume}", s.Volume, "{server}", first, "{other}", other, "{id}", id, "{servers}", s.list(a.Servers, "and"), "{any}", s.list(a.Servers, "or"),
		"{number}", fmt.Sprint(a.Seq), "{path}", path, "{start}", s.start(a.Servers),
	).Replace(s.template(text))
}

// start returns the advice for bringing the absent servers ids back: to start those that are off, and to repair the
// links of those that are refused. For a refused link it points to the cluster's status, which has the remedy.
func (s Speaker) start(ids []record.ServerID) string {
	var off, refused []record.ServerID
	for _, id := range ids {
		if s.Refused != nil && s.Refused(id) {
			refused = append(refused, id)
		} else {
			off = append(off, id)
		}
	}
	start := "start " + s.list(off, "and")
	admit := "repair the refused link to " + s.list(refused, "and") + fmt.Sprintf(" (`%v` says how)", finding.Run("status"))
	switch {
	case refused == nil:
		return start
	case off == nil:
		return admit
	}
	return start + ", and " + admit
}

// place says on which server the operator must run the advised command. It returns words such as "on b", or a --server
// flag if this server can forward the command. Both are empty if the place needs no mention.
func (s Speaker) place(a *health.Advice) (where string, flags []string) {
	passes := func(id record.ServerID) bool { return s.Passes != nil && s.Passes(id) }
	by := slices.IndexFunc(a.At, passes)
	switch {
	case a.Highest && len(a.At) == 0:
		return "on the server with the highest record number", nil
	case a.Highest && len(a.At) > 1:
		return "on the one with the highest record number, " + s.list(a.At, "or"), nil
	case a.Do == health.DoResolve && (a.Servers[0] == s.Self || passes(a.Servers[0])):
		return "", nil
	case a.Do == health.DoResolve:
		return "on " + s.name(a.Servers[0]), nil
	case by >= 0 && a.Do == health.DoForget: // any server forwards it to the master
		return "", nil
	case by >= 0:
		return "", []string{"--server", a.At[by].String()}
	// The operator is on another server, which may never have had the volume, so the command names this one.
	case s.Away && a.Highest && a.At[0] == s.Self:
		return "", []string{"--server", s.Self.String()}
	// The command's condition takes the place of "to take over here", so the text must name the server.
	case s.Away && a.Do == health.DoPromote && len(a.At) == 0 && (len(a.Off) > 0 || !a.Lost.IsZero()):
		return "on " + s.Self.String(), nil
	case len(a.At) == 0:
		return "", nil
	case a.Do == health.DoForget || a.Do == health.DoAddMember:
		return "on the master, " + s.list(a.At, "or"), nil
	}
	return "on " + s.list(a.At, "or"), nil
}

// condition returns the clause that precedes an advised command and says when or why to run it, or "". off names the
// servers of a.Off.
func condition(a *health.Advice, off string) string {
	if fact := unverifiable(a, off); fact != "" {
		return "if " + fact
	}
	if what := purpose(a); what != "" && (!a.Then || a.Do == health.DoResolve) {
		return "to " + what
	}
	return ""
}

// unverifiable returns what must be true of other servers before the operator acts, or "".
func unverifiable(a *health.Advice, off string) string {
	switch {
	case len(a.Off) == 1:
		return off + " is off for good"
	case len(a.Off) > 1:
		return off + " are off for good"
	case !a.Lost.IsZero():
		return "the earlier data of " + a.Lost.String() + " is gone for good"
	}
	return ""
}

// before returns a command's prefix: its condition or purpose, and where to run it.
func before(a *health.Advice, off, where string) string {
	var words []string
	if text := condition(a, off); text != "" {
		words = append(words, text)
	}
	if where != "" {
		words = append(words, where)
	}
	if len(words) == 0 {
		return ""
	}
	return strings.Join(words, ", ") + ": "
}

// purpose returns a command's purpose, or "" if it is obvious.
func purpose(a *health.Advice) string {
	switch a.Do {
	case health.DoPromote:
		switch {
		case a.Highest:
			return "continue without what was lost"
		case a.Loss:
			return "continue with what is here"
		case len(a.At) == 0:
			return "take over here"
		}
	case health.DoForget:
		switch {
		case a.Resync:
			return "resync {server}"
		case a.Loss:
			return "continue without the records that only {server} has"
		case a.Alone:
			return "continue without {server}, with one copy of the data"
		default:
			return "continue without {server}"
		}
	case health.DoTakeBack:
		return "take {server} back now"
	case health.DoResolve:
		return "keep the writes of {server} and set those of {other} aside"
	case health.DoInit:
		if a.Flags[0] == "--as-is" {
			return "create the volume from the data in this image, which the other servers copy then"
		}
		return "create the volume empty, and destroy what this image holds"
	case health.DoAddMember:
		return "have the volume here too"
	}
	return ""
}
