package bubble

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// profile is a way to draw plans. A seed switches a random part of its commands and faults on, so that rare pairs meet.
type profile struct {
	name             string
	quick            int               // plans that run without -fleets
	cluster          func(d *dealer)   // changes the setup, and creates the first volumes
	commands, faults string            // those that it may use; "": all
	motifs           []func(d *dealer) // each round consists of a few; nil: cluster deals the whole plan
}

var profiles = []profile{
	{name: "all", quick: 2, cluster: anyCluster, motifs: []func(*dealer){underFault, underFault, hitMidway, hitMidway, twoAtOnce, twoFaults, oneCommand, lastingFault, lostMember, rotting, movingDisk, missedMove, soleFault, lastGoodCopy, slowedPair, cutOffMidway, overridden, struckAgain, sharedVolume, lastRoom, lostJournals, troubledMove, startedTwice, startedTwice}},
	{name: "pairs", cluster: everyPair},
	{name: "writers", quick: undecidedLeast, cluster: contestedVolume},
	{name: "commands", quick: 1, cluster: func(d *dealer) { d.size(3+d.IntN(2), 0, 0).slow().create("3", "3") },
		faults: "isolate freeze crash", motifs: []func(*dealer){cutOffMidway, cutOffMidway, cutOffMidway, hitMidway, twoAtOnce, overridden}},
	{name: "space", quick: 1, cluster: func(d *dealer) { d.size(3, 0, 0).create("3") }, commands: "snapshot hold", faults: "shrink fill", motifs: []func(*dealer){soleFault, soleFault, underFault}},
	{name: "clocks", quick: 1, cluster: clusterWithSnapshots, commands: "snapshot promote", faults: "clock", motifs: []func(*dealer){wrongTime, wrongTime, wrongStart, underFault}},
	{name: "files", quick: 1, cluster: func(d *dealer) { d.files = true; d.size(3, 0, 0).create("3") }, motifs: []func(*dealer){unlinked, underFault}},
	{name: "heal", quick: 1, cluster: healingCluster, commands: "drain snapshot snapshot-remove", faults: "crash stop crash-loop fill hang", motifs: []func(*dealer){lostMember}},
	{name: "disks", quick: 1, cluster: func(d *dealer) { d.size(3+d.IntN(2), 0, 3).create("ssd3", "3", "3", "2") },
		commands: "disk-drain undrain balance snapshot", faults: "drive new-disk crash-in", motifs: []func(*dealer){failingDrive, failingDrive, movingDisk, underFault, lastGoodCopy}},
	{name: "outlive", quick: 1, cluster: func(d *dealer) { d.size(3+d.IntN(2), 0, 2).create("3", "3", "2") },
		commands: "rename resize remove snapshot disk-drain recover", faults: "reinstall move-disks", motifs: []func(*dealer){soleFault, underFault, hitMidway, lostJournals, lostJournals}},
	{name: "stores", quick: 1, cluster: clusterWithStores, commands: "disk-drain disk-drain snapshot remove undelete promote resize",
		faults: "drive drive new-disk move-disks crash-in io-error rot-file fill", motifs: []func(*dealer){troubledMove, troubledMove, failingDrive, twoFaults, underFault, soleFault, crowdedDrive}},
	{name: "teams", quick: 1, cluster: clusterWithTeams,
		commands: "project-create project-set project-remove project-look create import clone remove undelete rename resize snapshot snapshot-remove group rollback backup-restore look",
		faults:   "crash crash-in freeze isolate reset blackout empty clock", motifs: []func(*dealer){lastRoom, lastRoom, underFault, hitMidway, twoAtOnce, overridden}},
	{name: "follow", quick: 1, cluster: func(d *dealer) { d.size(3, 0, 0).create(d.oneOf("2", "3")) }, motifs: []func(*dealer){followedWriter}},
	{name: "names", quick: 1, cluster: func(d *dealer) { d.size([]int{3, 5, 5, 6}[d.IntN(4)], 0, 0).create(d.oneOf("3", "1")) },
		commands: "create import remove undelete rename retire", faults: "crash isolate reset empty clock", motifs: []func(*dealer){underFault, hitMidway, twoAtOnce, lateReturn, slowedPair, namesakes, overridden}},
	{name: "amnesia", quick: 1, cluster: func(d *dealer) { d.size(3+d.IntN(2), 0, 0).slow().create(map[int]string{3: "1", 4: "3"}[d.servers]) },
		commands: "rename set", faults: "crash isolate", motifs: []func(*dealer){forgottenName, struckAgain, absentInitialMember}},
	{name: "in-turn", quick: 1, cluster: func(d *dealer) { d.size(3+d.IntN(2), 0, 2*d.IntN(2)).create(d.oneOf("2", "3")) },
		commands: "snapshot snapshot-remove hold rollback drain", faults: "crash isolate", motifs: []func(*dealer){replacedInTurn, underFault}},
	{name: "large", cluster: func(d *dealer) { d.mib = bulkMiB; d.size(3, 0, 0).create("3") }, commands: "snapshot", faults: "shrink", motifs: []func(*dealer){soleFault, churn}},
	{name: "thin", cluster: func(d *dealer) { d.mib = thinMiB; d.size(3, 0, 2+d.IntN(2)).create("1") },
		commands: "disk-drain disk-drain drain balance", faults: "clock", motifs: []func(*dealer){oneCommand}},
	{name: "rot", quick: 1, cluster: func(d *dealer) { d.size(5, 0, 0).create("3") },
		commands: "drain scrub", faults: "rot rot-file doom crash", motifs: []func(*dealer){rotting, rotting, lastGoodCopy}},
	{name: "groups", quick: 1, cluster: func(d *dealer) { d.size(4, 0, 0).slow().create("3", "3", "3") },
		commands: "group promote", faults: "crash isolate reset freeze", motifs: []func(*dealer){hitMidway, hitMidway, twoAtOnce}},
	{name: "vms", quick: 2, cluster: func(d *dealer) { d.size(3+d.IntN(2), d.IntN(2), 0).create("3", d.oneOf("1", "2", "3")) },
		commands: "promote resize rename snapshot drain", motifs: []func(*dealer){startedTwice}},
	{name: "machine", quick: 1, cluster: groupedCluster,
		commands: "promote resize snapshot", faults: "crash stop crash-in blackout freeze isolate reset", motifs: []func(*dealer){byGroup, byGroup, byGroup, startedTwice}},
	{name: "doors", quick: 1, cluster: func(d *dealer) { d.size(4, 2, 0).create("3", d.oneOf("1", "3"), "3", "3") },
		commands: "drain", faults: "freeze isolate crash", motifs: []func(*dealer){troubledDoor, troubledDoor, troubledDoor, missedMove}},
	{name: "refills", quick: 1, cluster: func(d *dealer) { d.large = true; d.size(3, 0, 0).slow().create("3") },
		commands: "clone rollback", faults: "crash stop crash-in blackout isolate reset noise", motifs: []func(*dealer){hitMidway, hitPopulate, twoAtOnce}},
	{name: "sharing", cluster: func(d *dealer) { d.size(3+d.IntN(2), d.IntN(2), 0).create(d.oneOf("2", "3", "3")) },
		commands: "share cordon drain promote resize rename snapshot remove", faults: "crash stop freeze isolate blackout reset crash-in", motifs: []func(*dealer){sharedVolume}},
	{name: "setting", quick: 1, cluster: func(d *dealer) { d.archive, d.setting = true, true; d.size(3+d.IntN(2), d.IntN(2), 0).create("3") },
		commands: "backup-set backup-set backup-wait", faults: "crash stop blackout isolate empty archive", motifs: []func(*dealer){underFault, hitMidway, twoAtOnce}},
	{name: "restores", quick: 1, cluster: func(d *dealer) { d.large, d.archive = true, true; d.size(3+d.IntN(2), 0, 0).slow().create("3") },
		commands: "backup-restore", faults: "crash stop crash-in blackout isolate reset noise", motifs: []func(*dealer){hitMidway, hitPopulate, twoAtOnce}},
}

// dealer draws a plan.
type dealer struct {
	*rand.Rand
	plan
	commands, faults []string // that are switched on
	volume           int      // of the present motif
	decks            map[string][]int
}

func (pr *profile) draw(seed uint64) *plan {
	d := &dealer{Rand: generator(seed, pr.name), decks: map[string][]int{}}
	d.seed, d.limit, d.delay = seed, 1+d.IntN(3), []time.Duration{time.Millisecond, 5 * time.Millisecond, 20 * time.Millisecond}[d.IntN(3)]
	d.congested = seed%5 == 2
	pr.cluster(d)
	if pr.motifs == nil {
		return &d.plan
	}
	d.commands, d.faults = d.swarm(pr.commands, func(k kind) bool { return k.command != nil }), d.swarm(pr.faults, func(k kind) bool { return k.fault != nil })
	d.add(action{do: "calm"})
	for range 3 {
		d.prepare()
		for range 1 + d.IntN(3) {
			d.volume = d.IntN(6)
			pr.motifs[d.next("", len(pr.motifs))](d)
		}
		d.add(action{do: "calm", after: d.about(2 * time.Second)})
	}
	d.delegate()
	return &d.plan
}

// swarm returns a random part of the named kinds that suit the cluster.
func (d *dealer) swarm(names string, is func(kind) bool) []string {
	list, share := strings.Fields(names), 0.75
	if names == "" {
		list, share = slices.Sorted(maps.Keys(kinds)), 0.1+0.4*d.Float64()
	}
	list = slices.DeleteFunc(list, func(name string) bool { return !is(kinds[name]) || !d.suits(name) })
	d.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list[:1+int(share*float64(len(list)))]
}

func (s *setup) suits(name string) bool {
	return kinds[name].needs == nil || kinds[name].needs(s)
}

func (d *dealer) oneOf(list ...string) string { return list[d.IntN(len(list))] }

// next draws a number below n from a deck, which is shuffled when it is used up. So a plan has many different motifs and
// variants, and not one several times.
func (d *dealer) next(deck string, n int) int {
	if len(d.decks[deck]) == 0 {
		d.decks[deck] = d.Perm(n)
	}
	top := d.decks[deck][0]
	d.decks[deck] = d.decks[deck][1:]
	return top
}

// about returns a duration with that mean.
func (d *dealer) about(mean time.Duration) time.Duration {
	return time.Millisecond + time.Duration(d.ExpFloat64()*float64(mean)).Round(time.Millisecond)
}

// upTo returns a duration below most.
func (d *dealer) upTo(most time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(most))).Round(100 * time.Microsecond)
}

// add appends an action if it suits the cluster, and draws what it leaves open.
func (d *dealer) add(a action) {
	if !d.suits(a.do) {
		return
	}
	if k := kinds[a.do]; a.do != "calm" {
		a.volume, a.n = d.volume, d.IntN(1000)
		if a.with == "" && k.variants != nil {
			a.with = k.variants[d.next(a.do, len(k.variants))]
		}
	}
	d.actions = append(d.actions, a)
}

func (d *dealer) command() string { return d.oneOf(d.commands...) }
func (d *dealer) fault() string   { return d.oneOf(d.faults...) }
func (d *dealer) anyone() string  { return d.oneOf("", "master", "master", "slave", "door") }

func (d *dealer) size(servers, doors, drives int) *dealer {
	d.servers, d.doors, d.drives = servers, doors, drives
	return d
}

// slow makes commands last long enough to be hit.
func (d *dealer) slow() *dealer {
	d.delay = 20 * time.Millisecond
	return d
}

// create creates volumes whose clients have one habit after another.
func (d *dealer) create(shapes ...string) {
	first := d.IntN(int(habits))
	if d.doors > 0 {
		first = 0
	}
	for i, shape := range shapes {
		d.actions = append(d.actions, action{do: "create", with: shape, n: first + i})
	}
}

// preparations are the commands without which others would find nothing to do.
var preparations = []struct {
	do, before string
	volumes    []int
}{
	{"snapshot", "snapshot-remove hold release rollback clone diff", []int{0, 1}},
	{"backup-wait", "backup-drill backup-restore", []int{0, 1}},
	{"project-create", "project-set project-remove project-look", []int{0}},
	{"member-add", "member-remove", []int{0}},
	{"drain", "undrain", []int{0}},
	{"create", "remove undelete backup-remove backup-restore", []int{0}},
	{"backup-wait", "backup-remove backup-restore", []int{-1}},
	{"remove", "undelete backup-remove backup-restore", []int{-1}},
}

// prepare adds those for the commands that are switched on.
func (d *dealer) prepare() {
	for _, p := range preparations {
		if slices.ContainsFunc(strings.Fields(p.before), func(name string) bool { return slices.Contains(d.commands, name) }) {
			for _, d.volume = range p.volumes {
				d.add(action{do: p.do, with: map[string]string{"create": "3", "snapshot": d.oneOf("plain", held)}[p.do], after: d.about(time.Second)})
			}
		}
	}
}

func anyCluster(d *dealer) {
	d.size(3+d.IntN(4), d.IntN(5)/3*(1+d.IntN(2)), d.IntN(2)*(2+d.IntN(2)))
	d.archive, d.lone, d.balance, d.certs = d.IntN(3) == 0, d.IntN(10) == 0, d.IntN(3) == 0, d.IntN(2) == 0
	d.setting = d.archive && d.seed%2 == 1
	d.arrangeLogs()
	d.create("3")
	for range 2 {
		if !d.lone && d.IntN(3) > 0 {
			d.actions = append(d.actions, action{do: "create", with: d.oneOf(kinds["create"].variants...), n: d.IntN(1000)})
		}
	}
	if !d.lone && d.IntN(2) == 0 {
		d.createProjects()
	}
}

func clusterWithTeams(d *dealer) {
	d.archive = d.IntN(3) == 0
	d.size(3+d.IntN(3), d.IntN(2), 0).slow().create("3", d.oneOf("1", "3"))
	d.createProjects()
}

// clusterWithSnapshots begins with a moment that no fault comes near, and which must open.
func clusterWithSnapshots(d *dealer) {
	d.size(3, 0, 0).create("history", "hourly")
	d.add(action{do: "calm", after: 10 * time.Second})
	d.add(action{do: "moment"})
}

// healingCluster has eight servers, or so few that witnesses and former copies occupy those that fit.
func healingCluster(d *dealer) {
	d.size([]int{8, 4, 5}[d.IntN(3)], 0, 0)
	d.delay, d.lone = time.Millisecond, d.servers < 8 && d.IntN(2) == 0
	for range map[bool]int{true: 1, false: 3 + d.servers/8*2}[d.lone] {
		if d.servers < 8 {
			d.create(d.oneOf("2", "3", "ssd2", "ssd2", "ssd3", "ssd3"))
		} else {
			d.create(d.oneOf("2", "3"))
		}
	}
}
