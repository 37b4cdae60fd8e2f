package bubble

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// The profile `pairs` types each command during each fault. A seed takes one fault and a few commands, and the next seeds
// take the others. With -pairs, TestFleet skips a seed whose pairs have all met, and fails if any are left after pairRounds.

const (
	pairCommands = 8 // in one plan
	pairRounds   = 8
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
		if s.suits(command) && s.suits(fault) {
			return s, true
		}
	}
	return setup{}, false
}

// pairsOf returns the fault and the commands of a seed, and how many seeds make a round.
func pairsOf(seed uint64) (fault string, commands []string, round uint64) {
	faults, chunks := faultKinds(), slices.Collect(slices.Chunk(commandKinds(), pairCommands))
	fault = faults[seed%uint64(len(faults))]
	commands = slices.DeleteFunc(chunks[seed/uint64(len(faults))%uint64(len(chunks))], func(command string) bool {
		_, can := setupFor(command, fault)
		return !can
	})
	return fault, commands, uint64(len(faults) * len(chunks))
}

// everyPair types the seed's commands during its fault. In every other round the fault strikes anew in the middle of
// each, since some commands cannot even begin during some faults.
func everyPair(d *dealer) {
	fault, commands, round := pairsOf(d.seed)
	s, _ := setupFor("", fault)
	d.size(s.servers, 0, s.drives).create("3", "3", "3")
	d.files, d.archive, d.certs, d.commands = s.files, s.archive, s.certs, commands
	d.Shuffle(len(commands), func(i, j int) { commands[i], commands[j] = commands[j], commands[i] })
	d.add(action{do: "calm"})
	d.prepare()
	d.add(action{do: "calm"})
	for _, variant := range kinds["look"].variants {
		if slices.Contains(commands, "look") {
			d.add(action{do: "look", with: variant})
		}
	}
	midway := d.seed/round%2 == 1 && !slices.Contains(faultsAtRest, fault)
	strike := action{do: fault, at: d.oneOf("master", "slave")}
	d.volume = 0
	if fault == "doom" || fault == "split" { // they keep commands away from their volume
		d.volume = 2
	}
	if !midway {
		d.add(strike)
	}
	for _, name := range commands {
		d.volume = d.IntN(3) / 2
		if name == "undrain" { // a calm ends all drains
			d.add(action{do: d.oneOf("drain", "disk-drain"), at: "bystander"})
		}
		if !midway {
			d.add(action{do: name, after: d.about(peerTimeout / 2), at: d.oneOf("", "bystander"), how: d.oneOf("", "", interrupted, repeated)})
			continue
		}
		d.add(action{do: name, after: 5 * time.Second, how: beside})
		strike.after, strike.lasts = time.Duration(d.IntN(2))*d.delay/2+time.Microsecond, 2*time.Second
		d.add(strike)
	}
}

// faultsAtRest strike only while no command runs.
var faultsAtRest = strings.Fields("rot doom rot-file empty lose new-disk unlink split")

// closesAGap reports whether a seed has a pair that has not met.
func (m *meetings) closesAGap(seed uint64) bool {
	fault, commands, _ := pairsOf(seed)
	return slices.ContainsFunc(m.gaps(fault), func(command string) bool { return slices.Contains(commands, command) })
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
