package bubble

import (
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// The manners that add flags to a command. They go by its help, so a new command gets them by itself.

var override = regexp.MustCompile(`^--(ignore-|accept-|no-majority|disconnect|old-master-dead)`)

// overridesOf returns the flags with which a command goes on although a check fails.
func overridesOf(line string) []string {
	return slices.DeleteFunc(slices.Clone(commandFlags()[pathOf(line)]), func(flag string) bool { return !override.MatchString(flag) })
}

// addFlags applies the scene's manner to an order. A dry run bypasses the ledger, so an audit finds any effect.
func (t *trial) addFlags(s *scene, o *order) {
	if s.how == dry && slices.Contains(commandFlags()[pathOf(o.line)], "--dry-run") {
		o.line, o.begin = o.line+" --dry-run", nil
	}
	if s.how != overriding {
		return
	}
	for _, flag := range overridesOf(o.line) {
		if strings.Contains(o.line, flag) || !t.mayOverride(s, flag) || s.rng.IntN(4) == 0 {
			continue
		}
		if flag == "--no-majority" && s.do == "backup-restore" && !strings.Contains(o.line, "--all") { // wrong usage
			continue
		}
		o.line, o.overrides = o.line+" "+flag, append(o.overrides, flag)
		switch {
		case flag == "--disconnect":
			t.attachOnlooker(s, o)
		case flag == "--no-majority" && !t.quiet:
			t.forcedIn = t.round()
		case flag == "--accept-loss" && s.do == "retire":
			t.with(t.giveUpRemoved)
		}
	}
}

// mayOverride reports whether a flag leaves the promises intact. One that gives up data or a vote may only be typed
// when its check would pass, and then it must do no harm; the fault `split` misuses those of promote. Otherwise
// --no-majority needs servers that all know which names are taken.
func (t *trial) mayOverride(s *scene, flag string) bool {
	switch {
	case strings.HasPrefix(flag, "--ignore-") || flag == "--disconnect":
		return true
	case flag == "--no-majority" && s.do != "exclude" && s.do != "retire" && s.do != "recover":
		return t.typedIn != t.round() && !t.wiped && !slices.ContainsFunc(t.holders(), keepsOldName)
	}
	return t.quiet
}

// keepsOldName reports whether m reserves the old name of a renamed volume. The others may have freed it by themselves.
func keepsOldName(m *machine) bool {
	p := m.process()
	return p != nil && slices.ContainsFunc(p.srv.Directory().Metadata().Volumes(directory.Living), func(v directory.Volume) bool { return len(v.Also) > 0 })
}

// giveUpRemoved notes that no removed volume need come back. The caller holds the mutex.
func (t *trial) giveUpRemoved() {
	for _, v := range t.ledgers {
		v.expired = v.expired || v.state.is(absent)
	}
}

// attachOnlooker connects a reader that only --disconnect can send away, until the command has ended.
func (t *trial) attachOnlooker(s *scene, o *order) {
	name := locked(t, func() client.ExportName {
		return client.ExportName{Volume: s.v.name.now[0], ID: s.v.uuid, Client: "onlooker", ReadOnly: true}
	})
	e, err := open(t.ctx, t.net.port("onlooker"), t.holders()[s.rng.IntN(t.servers)].process(), name.String(), peerTimeout)
	if err != nil {
		return
	}
	finally := o.finally
	o.finally = func() {
		e.drop()
		if finally != nil {
			finally()
		}
	}
}

// hinted matches a command in a message.
var hinted = regexp.MustCompile("blockrepl [^;`\"\n]*")

// checkOverrides fails if a refusal asks for a flag that was given. The flags of other commands that it names do not count.
func (t *trial) checkOverrides(o *order, result outcome, a answer) {
	text := hinted.ReplaceAllStringFunc(a.stderr, func(line string) string {
		if strings.HasPrefix(line, "blockrepl "+pathOf(o.line)) {
			return line
		}
		return ""
	})
	for _, flag := range o.overrides {
		if result == refused && strings.Contains(text, flag) {
			t.errorf("`%s` asks for %s: %s", o.line, flag, a.stderr)
		}
	}
}
