package bubble

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The commands about projects, and the oracles of their quotas.

var projectNames = []string{"shop", "bank"}

// projectPatterns are the names that each project may be given. Both ask for v2, and only one may have it.
var projectPatterns = map[string][][]string{
	"shop": {{"v0", "v1"}, {"v0", "v1", "v2"}, {"v0", "v1", "v2"}, {"v0", "v2"}},
	"bank": {{"v3", "v4"}, {"v3", "v4"}, {"v2", "v3", "v4"}},
}

func hasTeams(s *setup) bool { return s.teams }

func init() {
	quotas := []string{client.QuotaSize, client.QuotaVolumes, client.QuotaSnapshots, "all", "none"}
	maps.Copy(kinds, map[string]kind{
		"project-create": {command: defineProject("create"), variants: quotas, needs: hasTeams},
		"project-set":    {command: defineProject("set"), variants: append(quotas, "lowered"), needs: hasTeams},
		"project-remove": {command: (*trial).removeProject, variants: []string{"empty", "keep-volumes"}, needs: hasTeams},
		"project-look":   {command: (*trial).lookAtProject, variants: []string{"list", "show"}, needs: hasTeams},
	})
}

// projectLedger is what the replies have said about one project. The trial's mutex guards it.
type projectLedger struct {
	name       string
	definition *fact          // absent, or the result of flagsOf
	audited    client.Project // as of the last calm; zero if it did not exist
	changed    bool           // a command may have changed it since then
	// lately and ever hold the names that it may have had since the last calm, and at any time.
	lately, ever []string
}

func newProjectLedgers(s *setup) (list []*projectLedger) {
	if !s.teams {
		return nil
	}
	for _, name := range projectNames {
		list = append(list, &projectLedger{name: name, definition: known(absent)})
	}
	return list
}

// projectOf returns the project that a command about projects means. The action's volume chooses it.
func (t *trial) projectOf(s *scene) *projectLedger {
	return t.projects[(len(t.projects)+s.volume)%len(t.projects)]
}

// flagsOf returns the flags that give a project these patterns and this quota, whatever it had before.
func flagsOf(patterns []string, q client.ProjectQuota) string {
	limit := func(n int64, unit string) string {
		if n == 0 {
			return "off"
		}
		return strconv.FormatInt(n, 10) + unit
	}
	return fmt.Sprintf("--volumes %s --quota %s --max-volumes %s --max-snapshots %s", strings.Join(patterns, ","), limit(q.SizeBytes, "B"), limit(q.Volumes, ""), limit(q.Snapshots, ""))
}

// becomes is the begin of a command that gives the project a definition with these patterns.
func (p *projectLedger) becomes(definition string, patterns []string) func() func(outcome, answer) {
	return func() func(outcome, answer) {
		p.lately, p.ever = append(p.lately, patterns...), append(p.ever, patterns...)
		end := p.definition.change(definition)
		return func(o outcome, _ answer) {
			p.changed = p.changed || o != refused
			end(o)
		}
	}
}

func defineProject(verb string) func(*trial, *scene) *order {
	return func(t *trial, s *scene) *order {
		t.guard.Lock()
		defer t.guard.Unlock()
		p := t.projectOf(s)
		patterns := projectPatterns[p.name][s.rng.IntN(len(projectPatterns[p.name]))]
		flags := flagsOf(patterns, t.tightQuota(s, patterns))
		overlaps := slices.ContainsFunc(patterns, func(name string) bool { return t.projectWith(name) != nil && t.projectWith(name) != p })
		// The ledger expects removed volumes and history to last, which the default bound of a tight quota would not allow.
		// It also expects every backup to catch up, so the bound in the archive is never reached.
		return &order{line: "project " + verb + " " + p.name + " --max-retained 1TiB --max-archived 1TiB " + flags, begin: p.becomes(flags, patterns),
			mustWork: !overlaps && p.definition.is(absent) == (verb == "create")}
	}
}

// projectWith returns the project that had a volume's name at the last calm, or nil.
func (t *trial) projectWith(name string) *projectLedger {
	for _, p := range t.projects {
		if slices.Contains(p.audited.Patterns, name) {
			return p
		}
	}
	return nil
}

// tightQuota returns a quota that leaves the volumes of these names little room or none, so that commands compete for it.
func (t *trial) tightQuota(s *scene, names []string) client.ProjectQuota {
	q := client.ProjectQuota{Volumes: s.rng.Int64N(2), Snapshots: s.rng.Int64N(3)}
	for _, v := range t.ledgers {
		if v.state.may(present) && slices.ContainsFunc(names, v.name.may) {
			q.Volumes++
			q.Snapshots += int64(count(v.sortedSnapshots(), func(o *takenSnapshot) bool { return !o.state.is(absent) }))
		}
	}
	q.SizeBytes = q.Volumes*int64(t.volumeBytes()) + int64((t.grown+s.rng.IntN(3))*blockSectors*sector)
	return map[string]client.ProjectQuota{
		client.QuotaSize: {SizeBytes: q.SizeBytes}, client.QuotaVolumes: {Volumes: q.Volumes}, client.QuotaSnapshots: {Snapshots: q.Snapshots},
		"all": q, "lowered": {SizeBytes: int64(t.volumeBytes()), Volumes: 1, Snapshots: 1},
	}[s.with]
}

func (t *trial) removeProject(s *scene) *order {
	p := t.projectOf(s)
	o := &order{line: "project remove " + p.name, begin: p.becomes(absent, nil), mustWork: p.audited.Name != ""}
	if s.with == "keep-volumes" {
		o.line += " --keep-volumes"
	} else if t.quiet && s.how != beside && p.audited.Use.Volumes > 0 { // the ledger does not hear of it, so the audit finds any effect
		o.begin, o.mustWork = nil, false
	}
	return o
}

func (t *trial) lookAtProject(s *scene) *order {
	if p := t.projectOf(s); s.with == "show" {
		return &order{line: "project show " + p.name, mustWork: p.audited.Name != "" && s.as == ""}
	}
	return &order{line: "project list", mustWork: true}
}

// quotaRefusal matches the refusal by a quota. Its groups are the project and, unless it is that of the sizes, the quota.
var quotaRefusal = regexp.MustCompile(`project (\w+) has a quota of (?:\d+ (volumes|snapshots))?`)

// lacksRoom reports whether a quota was right to refuse a command in a cluster at rest.
func (t *trial) lacksRoom(s *scene, a answer) bool {
	found := quotaRefusal.FindStringSubmatch(a.stderr)
	if found == nil {
		return false
	}
	p := t.projects[slices.Index(projectNames, found[1])].audited
	grown := int64(t.grown * blockSectors * sector)
	var most client.ProjectUse // that the command can add
	switch s.do {
	case "project-create", "project-set":
		return strings.Contains(a.stderr, "the patterns bring in")
	case "resize":
		most.SizeBytes = grown
	case "snapshot":
		most.Snapshots = 1
	case "group":
		most.Snapshots = p.Use.Volumes
	case "undelete": // the ledger lacks the snapshots that rollbacks have taken
		most = client.ProjectUse{SizeBytes: int64(t.volumeBytes()) + grown, Volumes: 1, Snapshots: p.Quota.Snapshots + 1}
	case "create":
		most = client.ProjectUse{SizeBytes: int64(t.volumeBytes()), Volumes: 1}
	}
	added := p.Quota.Beside(most)
	for i, q := range p.Quota.Beside(p.Use) {
		q.Used += added[i].Used
		if added[i].Used > 0 && q.IsExceeded() && (q.Quota == found[2] || q.Quota == client.QuotaSize && found[2] == "") {
			return true
		}
	}
	return false
}

// auditProjects wants the same projects on all servers, as the exit statuses allow them. The use of each must be that of
// its volumes, so no failed command may keep what it was granted.
func (t *trial) auditProjects(status *client.ClusterStatus) string {
	var listed []client.Project
	for i, m := range t.awake() {
		own := m.process().srv.Projects().Known(func(string) bool { return true })
		if i > 0 && fmt.Sprint(own) != fmt.Sprint(listed) {
			return fmt.Sprintf("%s has the projects %+v, and another server has %+v", m.name, own, listed)
		}
		listed = own
	}
	byName, taken := map[string]client.Project{}, []string{}
	for _, p := range listed {
		if use, err := t.realUse(status, p.Patterns); err != nil || use != p.Use {
			return fmt.Sprintf("project %s is charged with %+v, and its volumes use %+v; %v", p.Name, p.Use, use, err)
		}
		if slices.ContainsFunc(p.Patterns, func(name string) bool { return slices.Contains(taken, name) }) {
			return fmt.Sprintf("the projects overlap: %+v", listed)
		}
		byName[p.Name], taken = p, append(taken, p.Patterns...)
	}
	t.guard.Lock()
	defer t.guard.Unlock()
	seen := findings{seen: map[*fact]string{}}
	for _, p := range t.projects {
		now, exists := byName[p.name]
		seen.see("project "+p.name, p.definition, map[bool]string{true: flagsOf(now.Patterns, now.Quota), false: absent}[exists])
		t.seeGrowth(&seen, p, &now)
	}
	if seen.wrong != "" {
		return seen.wrong
	}
	seen.learn()
	for _, p := range t.projects {
		p.audited, p.changed, p.lately = byName[p.name], false, slices.Clone(byName[p.name].Patterns)
	}
	return ""
}

// seeGrowth objects if a project has grown beyond a quota.
func (t *trial) seeGrowth(seen *findings, p *projectLedger, now *client.Project) {
	before := p.audited.Quota.Beside(p.audited.Use)
	for i, q := range now.Quota.Beside(now.Use) {
		if q.IsExceeded() && q.Used > before[i].Used && !exChangedProject.when(p.changed) && !exForcedGrowth.when(t.forcedIn == t.calms) {
			seen.objectf("project %s has passed its quota of %s: it has grown from %d to %d, and may have %d", now.Name, q.Quota, before[i].Used, q.Used, q.Limit)
		}
	}
}

// realUse adds up the volumes with these names, as their masters report them.
func (t *trial) realUse(status *client.ClusterStatus, names []string) (use client.ProjectUse, err error) {
	for _, v := range status.ClusterVolumes {
		if !slices.Contains(names, v.Name) {
			continue
		}
		list, err := t.snapshotsOf(&v)
		if err != nil {
			return use, err
		}
		use.SizeBytes += v.SizeBytes
		use.Volumes++
		use.Snapshots += int64(count(list.Snapshots, func(b client.Snapshot) bool { return !b.Automatic }))
	}
	return use, nil
}

// liftQuota lifts the quota that has refused a command, if any, as the refusal advises.
func (t *trial) liftQuota(a answer) {
	found := quotaRefusal.FindStringSubmatch(a.stderr)
	if found == nil {
		return
	}
	p := t.projects[slices.Index(projectNames, found[1])]
	patterns := projectPatterns[p.name][0]
	flags := flagsOf(patterns, client.ProjectQuota{})
	end := locked(t, p.becomes(flags, patterns))
	a, result := t.typeLine(t.desk(), "project set "+p.name+" "+flags, patienceMax)
	t.with(func() { end(result, a) })
}

// createProjects gives the cluster its projects.
func (d *dealer) createProjects() {
	d.teams = true
	for d.volume = range projectNames {
		d.add(action{do: "project-create"})
	}
}

// lastRoom has commands at two servers compete for the rest of a quota, often while a fault strikes.
func lastRoom(d *dealer) {
	if !d.teams {
		twoAtOnce(d)
		return
	}
	quota := d.oneOf(client.QuotaSize, client.QuotaVolumes, client.QuotaSnapshots)
	growths := strings.Fields(map[string]string{client.QuotaSize: "resize resize resize create clone rename",
		client.QuotaVolumes: "create create import clone rename undelete", client.QuotaSnapshots: "snapshot snapshot group rollback rename"}[quota])
	for d.volume = range projectNames {
		d.add(action{do: "project-set", with: quota})
	}
	d.add(action{do: "calm"})
	for range 2 {
		for d.volume = range 2 {
			d.add(action{do: d.oneOf(growths...), after: d.about(d.delay), how: beside})
		}
		if d.IntN(2) == 0 {
			d.add(action{do: d.fault(), after: d.about(6 * d.delay), at: d.oneOf("typist", "master"), lasts: d.about(4 * time.Second)})
		}
	}
	d.add(action{do: "calm", after: d.about(2 * time.Second)})
}
