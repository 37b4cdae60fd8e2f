package bubble

import (
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// The commands that the operator of a project types in the place of the admin, and the oracle of the walls between projects.

// The values of action.as.
const (
	asOwner = "owner" // an operator of the project that has the action's volume
	asRival = "rival" // an operator of the other project
)

var (
	// teamCommands are open to an operator, and adminCommands are not. The admin types all other commands.
	teamCommands = []string{"volume create", "volume remove", "volume undelete", "volume rename", "volume resize", "volume set", "volume clone",
		"volume import", "volume list", "volume show", "snapshot create", "snapshot remove", "snapshot hold", "snapshot release", "snapshot rollback",
		"snapshot diff", "snapshot list", "backup wait", "backup drill", "backup restore", "backup list", "backup status", "status", "events", "jobs",
		"server list", "project list", "project show"}
	adminCommands = []string{"project create", "project set", "project remove", "volume recover", "volume promote", "volume member add",
		"volume member remove", "volume member exclude", "server drain", "server cordon", "server retire", "disk drain", "backup remove", "backup archive set"}

	volumeInText = regexp.MustCompile(`\bv\d\b`)
)

// delegate leaves some of the commands after the first calm to operators.
func (d *dealer) delegate() {
	if !d.teams {
		return
	}
	first := slices.IndexFunc(d.actions, func(a action) bool { return a.do == "calm" })
	for i := first; i < len(d.actions); i++ {
		switch a := &d.actions[i]; {
		case kinds[a.do].command == nil:
		case slices.ContainsFunc(teamCommands, func(path string) bool { return played[path] == a.do }) || a.do == "group":
			a.as = d.oneOf("", "", "", asOwner, asOwner, asOwner, asRival)
		case d.IntN(8) == 0:
			a.as = asOwner
		}
	}
}

// teamOf returns the project whose operator types the scene's command, or nil for the admin. The caller holds the mutex.
func (t *trial) teamOf(s *scene) *projectLedger {
	if s.as == "" || s.v == nil || t.projects == nil {
		return nil
	}
	i := max(0, slices.Index(t.projects, t.projectWith(s.v.name.now[0])))
	if s.as == asRival {
		i++
	}
	return t.projects[i%len(t.projects)]
}

// namesFor returns the names that the scene's command prefers for a volume. The caller holds the mutex.
func (t *trial) namesFor(s *scene) []string {
	if p := t.teamOf(s); p != nil {
		return slices.Concat(p.audited.Patterns, fewNames)
	}
	return t.volumeNames()
}

// handOver gives an order to the scene's operator, if it has one. The ledger goes by the replies as usual, so an audit
// finds the effect of a command that was refused.
func (t *trial) handOver(s *scene, o *order) {
	p, path := locked(t, func() *projectLedger { return t.teamOf(s) }), pathOf(o.line)
	if p == nil || !slices.Contains(teamCommands, path) && !slices.Contains(adminCommands, path) {
		return
	}
	o.team = p
	// A removed volume belongs to the project that had it, whoever has its name now.
	o.mustWork = o.mustWork && slices.Contains(teamCommands, path) && path != "volume undelete" && len(o.overrides) == 0 &&
		nameOutside(o.line, p.audited.Patterns) == ""
}

func (p *projectLedger) operator() access.Identity {
	return access.Identity{Kind: access.Certificate, Name: p.name + "-operator", Role: access.Operator, Projects: []string{p.name}}
}

// nameOutside returns the name of a volume that occurs in text and not in names, or "".
func nameOutside(text string, names []string) string {
	for _, name := range volumeInText.FindAllString(text, -1) {
		if !slices.Contains(names, name) {
			return name
		}
	}
	return ""
}

// checkWalls fails if an operator has done an admin's work, or has used or seen a volume outside the project. The caller
// holds the mutex.
func (t *trial) checkWalls(o *order, result outcome, a answer) {
	p := o.team
	if p == nil {
		return
	}
	if result == done && (slices.Contains(adminCommands, pathOf(o.line)) ||
		nameOutside(o.line, p.audited.Patterns) != "" && !exRecentPattern.when(nameOutside(o.line, p.lately) == "")) {
		t.errorf("an operator of %s, which has only %v, may type `%s`", p.name, p.lately, o.line)
	}
	// The history of a volume that an admin has renamed into the project, or out of it, has its other names.
	typed := volumeInText.FindAllString(o.line, -1)
	mayKnow := slices.Concat(p.ever, typed)
	for _, v := range t.ledgers {
		own := slices.ContainsFunc(v.everNamed, func(name string) bool { return slices.Contains(p.ever, name) })
		if own {
			mayKnow = append(mayKnow, v.everNamed...)
		}
		current := slices.ContainsFunc(v.name.now, func(name string) bool { return slices.Contains(p.lately, name) })
		if result == done && !current && strings.Contains(o.line+a.stdout, v.uuid) && !exFormerVolume.when(own) {
			t.errorf("an operator of %s reaches %s with `%s`: %s", p.name, v.id(), o.line, a.stdout)
		}
	}
	output := a.stdout + " " + a.stderr
	if name := nameOutside(output, mayKnow); nameOutside(output, slices.Concat(p.lately, typed)) != "" && !exFormerName.when(name == "") {
		t.errorf("an operator of %s learns of %s from `%s`: %s %s", p.name, name, o.line, a.stdout, a.stderr)
	}
}

// watchAdminHolds returns the check of a command that ends the holds of these snapshots: it must fail if an operator
// types it while the admin holds one. The callers of both functions hold the mutex.
func (t *trial) watchAdminHolds(s *scene, snapshots ...*takenSnapshot) func(outcome) {
	snapshots = slices.DeleteFunc(snapshots, func(b *takenSnapshot) bool { return t.teamOf(s) == nil || !b.state.is(held) })
	return func(result outcome) {
		if result == done && slices.ContainsFunc(snapshots, func(b *takenSnapshot) bool { return b.adminHeldIn == s.v }) {
			t.errorf("an operator has ended the admin's hold on a snapshot of %s", s.v.id())
		}
	}
}
