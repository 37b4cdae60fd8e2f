package bubble

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// The profile `pairs` types each command during each fault. A seed takes one fault and a third of the commands, and the
// next seeds take the others. The remaining seeds of a round take one command each, to close the gaps. With -pairs,
// TestFleet skips a seed whose pairs have all met, and fails if any are left after pairRounds.

const (
	pairGroups = 3
	pairRounds = 8
)

func kindsThat(are func(kind) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(kinds)), func(name string) bool { return !are(kinds[name]) })
}

func commandKinds() []string { return kindsThat(func(k kind) bool { return k.command != nil }) }
func faultKinds() []string   { return kindsThat(func(k kind) bool { return k.fault != nil }) }

// pairSetups are the clusters of the profile. Each fault gets the first that suits it.
var pairSetups = []setup{
	{servers: 5, drives: 2, archive: true, certs: true},
	{servers: 5, archive: true, certs: true},
	{servers: 5, files: true, archive: true, certs: true},
}

// setupFor returns a cluster in which a command can meet a fault, if there is one.
func setupFor(command, fault string) (setup, bool) {
	for _, s := range pairSetups {
		s.archive = fault != "doom" // an archive would have the block
		s.teams = true
		if s.suits(command) && s.suits(fault) {
			return s, true
		}
	}
	return setup{}, false
}

// pairSeeds returns how many seeds make a round.
func pairSeeds() uint64 { return uint64(len(faultKinds()) * (pairGroups + len(commandKinds()))) }

// pairsOf returns the fault and the commands of a seed.
func pairsOf(seed uint64) (fault string, commands []string) {
	faults, place := faultKinds(), int(seed%pairSeeds())
	fault, place = faults[place%len(faults)], place/len(faults)
	for i, command := range commandKinds() {
		if _, can := setupFor(command, fault); can && (place == i%pairGroups || place == i+pairGroups) {
			commands = append(commands, command)
		}
	}
	return fault, commands
}

// everyPair types the seed's commands during its fault.
func everyPair(d *dealer) { d.typeDuring(pairsOf(d.seed)) }

// typeDuring types commands during a fault. In every other round the fault strikes anew in the middle of each, since
// some commands cannot even begin during some faults.
func (d *dealer) typeDuring(fault string, commands []string) {
	d.preparePairs(fault, commands)
	midway := d.seed/pairSeeds()%2 == 1 && !slices.Contains(faultsWhileQuiescent, fault)
	strike := action{do: fault, at: d.oneOf("master", "slave")}
	if fault == "orphan" { // the other servers must run, to take the commands
		strike.with = "server"
	}
	d.volume = 0
	if fault == "doom" || fault == "split" || fault == "orphan" { // they keep commands away from their volume
		d.volume = -1
	}
	if !midway {
		d.add(strike)
	}
	for _, name := range d.commands {
		d.volume = 0
		switch {
		case name == "undrain": // a calm ends all drains
			d.add(action{do: "drain", at: "running"})
			d.add(action{do: "disk-drain", at: "running"})
		case name == "project-create" && slices.ContainsFunc(d.actions, func(a action) bool { return a.do == name }):
			d.volume = 1 // chooses the second project, because a preparation has created the first
		case slices.Contains(faultsWhileQuiescent, fault) && slices.Contains([]string{"remove", "undelete", "member-remove"}, name):
			d.volume = -1 // they spare a volume that has been harmed
			d.add(action{do: "create", with: "3", at: "running"})
			if name == "undelete" {
				d.add(action{do: "remove", after: time.Second, at: "running"})
			}
		}
		with := map[string]string{"snapshot-remove": "unheld"}[name]
		if !midway {
			d.add(action{do: name, with: with, after: d.about(peerTimeout / 2), at: "running", how: d.oneOf("", "", interrupted, repeated), lasts: 8 * time.Second})
			continue
		}
		d.add(action{do: name, with: with, after: 5 * time.Second, how: beside})
		strike.after, strike.lasts = time.Microsecond+d.upTo(d.delay), 2*time.Second
		d.add(strike)
	}
	if midway { // or the end of the plan would end the last fault at once
		d.add(action{do: "calm", after: strike.lasts})
	}
}

// preparePairs sets up a cluster with no more than the commands need. Those that may leave a name or a snapshot in doubt
// come last, since the others would be skipped. So do those that set a quota, since the others would be refused.
// `volume undelete` precedes the commands that create a volume, since they could take the removed volume's name.
func (d *dealer) preparePairs(fault string, commands []string) {
	s, _ := setupFor("", fault)
	has := func(prefix string) bool {
		return slices.ContainsFunc(commands, func(name string) bool { return strings.HasPrefix(name, prefix) || name == "look" })
	}
	d.size(s.servers, 0, s.drives).create("3", "3")
	d.files, d.archive, d.certs, d.commands = s.files, s.archive && (has("backup") || fault == "archive"), has("cert") || has("invite"), commands
	d.teams, d.moreNames = has("project"), true
	last := strings.Fields("rollback snapshot-remove undelete backup-restore clone create import init rename remove project-create project-set project-remove")
	d.Shuffle(len(commands), func(i, j int) { commands[i], commands[j] = commands[j], commands[i] })
	slices.SortStableFunc(commands, func(a, b string) int { return slices.Index(last, a) - slices.Index(last, b) })
	d.add(action{do: "calm"})
	first := len(d.actions)
	d.prepare()
	if i := slices.IndexFunc(d.actions, func(a action) bool { return a.do == "project-create" }); i >= 0 {
		d.actions[i].with = "none"
	}
	// A snapshot from before the archive's first base may take a minute to get there, and `backup wait` would give up.
	isSnapshot := func(a action) int { return map[bool]int{true: 1}[a.do == "snapshot"] }
	slices.SortStableFunc(d.actions[first:], func(a, b action) int { return isSnapshot(a) - isSnapshot(b) })
	d.volume = 0
	if slices.Contains(commands, "snapshot-remove") { // two, because the prepared snapshot may be held, and `snapshot hold` may hold another
		d.add(action{do: "snapshot", with: "plain"})
		d.add(action{do: "snapshot", with: "plain"})
	}
	if slices.Contains(commands, "look") {
		for _, variant := range kinds["look"].variants {
			d.add(action{do: "look", with: variant})
		}
	}
	if fault == "doom" || fault == "split" {
		d.create("3")
	}
	if fault == "orphan" {
		d.create("1")
	}
	d.add(action{do: "calm"})
}

// faultsWhileQuiescent strike only while no command runs.
var faultsWhileQuiescent = strings.Fields("rot doom rot-file empty lose new-disk reinstall move-disks orphan unlink split")

// gapsOf returns the fault of a seed, and those of its commands that have not met it.
func (m *meetings) gapsOf(seed uint64) (fault string, gaps []string) {
	fault, commands := pairsOf(seed)
	return fault, slices.DeleteFunc(m.gaps(fault), func(command string) bool { return !slices.Contains(commands, command) })
}

// wantNoGaps fails for each pair that has not met, and each played command that has never worked.
func (m *meetings) wantNoGaps(t *testing.T) {
	for _, fault := range faultKinds() {
		if gaps := m.gaps(fault); len(gaps) > 0 {
			t.Errorf("the fault %s has not met %s", fault, strings.Join(gaps, ", "))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(played)) {
		if !m.worked[path] {
			t.Errorf("`blockrepl %s` has never succeeded", path)
		}
	}
}

// Bug: a seed without a backup command had no archive, so the fault of the archive was left out.
func TestPlansOfPairsHaveTheirFaultAndCommands(t *testing.T) {
	pairs := profile{name: "pairs", cluster: everyPair}
	for seed := range pairSeeds() {
		fault, commands := pairsOf(seed)
		p := pairs.draw(seed)
		for _, name := range append(commands, fault) {
			if !slices.ContainsFunc(p.actions, func(a action) bool { return a.do == name }) {
				t.Errorf("seed %d lacks %s", seed, name)
			}
		}
	}
}

// Bug: a tight quota refused a command at once, and yet the command counted as having met the fault.
func TestNoQuotaRefusesTheCommandsOfPairs(t *testing.T) {
	pairs := profile{name: "pairs", cluster: everyPair}
	for seed := range pairSeeds() {
		limited := false
		for _, a := range pairs.draw(seed).actions {
			if limited && kinds[a.do].command != nil && !strings.HasPrefix(a.do, "project-") {
				t.Fatalf("seed %d types %s under a quota", seed, a.do)
			}
			limited = limited || (a.do == "project-create" || a.do == "project-set") && a.with != "none"
		}
	}
}

// Bug: an earlier command of the plan had held the only snapshot, taken a volume's name, or created the project.
// So the later command was refused at once, and yet counted as having met the fault.
func TestCommandsOfPairsDoNotBlockEachOther(t *testing.T) {
	const plays, fault = 4, "noise"
	pairs := profile{name: "pairs", cluster: func(d *dealer) {
		d.typeDuring(fault, strings.Fields("hold snapshot-remove undelete create clone import project-set project-create"))
	}}
	met := newMeetings()
	for seed := range uint64(plays) {
		// Without the fault and the manners, only another command can cause a refusal.
		p := pairs.draw(seed)
		p.actions = slices.DeleteFunc(p.actions, func(a action) bool { return a.do == fault })
		for i := range p.actions {
			p.actions[i].how = ""
		}
		playWatched(t, p, met)
	}
	// The count of project-create includes one preparation per play. The second project is refused one time in four,
	// because both projects may ask for v2.
	for command, least := range map[string]int{"snapshot-remove": plays, "undelete": plays, "import": plays, "project-create": plays + plays/2} {
		if got := met.counts[[2]string{command, string(done)}]; got < least {
			t.Errorf("%s has succeeded %d times in %d plays, want at least %d", command, got, plays, least)
		}
	}
}
