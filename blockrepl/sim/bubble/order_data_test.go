package bubble

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The commands that bring data from outside or delete it there, and those that only look.

func init() {
	maps.Copy(kinds, map[string]kind{
		"import":        {command: (*trial).importVolume, needs: crowded},
		"init":          {command: (*trial).initVolume, variants: []string{"new", "new", "zero", "as-is", "from"}, needs: crowded},
		"backup-remove": {command: (*trial).removeBackup, needs: archives},
		"diff":          {command: ofSnapshot((*trial).diff), needs: crowded},
		"look":          {command: ofVolume((*trial).look), variants: slices.Sorted(maps.Keys(looks))},
	})
}

// oldDisk returns the bytes of a disk from elsewhere, and its content. Its second block is empty.
func (t *trial) oldDisk() ([]byte, *content) {
	data, c := make([]byte, t.sectors()*sector), newContent(make([]uint64, t.sectors()), 0)
	number := locked(t, t.tick)
	for i := range c.sectors {
		if i/blockSectors != 1 {
			c.sectors[i] = number
			fill(data[i*sector:][:sector], number)
		}
	}
	return data, c
}

func (t *trial) importVolume(s *scene) *order {
	name := locked(t, func() string { return t.newName(s) })
	data, c := t.oldDisk()
	return &order{line: fmt.Sprintf("volume import - %s --size %d --format raw --copies 3 --heal-after %v", name, t.volumeBytes(), fleetHealAfter),
		stdin: append(data, make([]byte, t.volumeBytes()-len(data))...),
		begin: t.bears(name, func() *capture { return &capture{[]*content{c}, true} }, habit(s.n)%habits)}
}

// initVolume fills a new volume from a file. At one that a client has written, every init must fail.
func (t *trial) initVolume(s *scene) *order {
	data, c := t.oldDisk()
	file := fmt.Sprint("disk", c.sectors[0])
	if err := os.WriteFile(filepath.Join(t.dir, file), data, 0o600); err != nil {
		t.fatalf("%v", err)
	}
	if s.with == "new" {
		return t.initNew(s, " --raw --from $DIR/"+file, c)
	}
	name := locked(t, func() string { return t.nameOf(s.v) })
	if name == "" || locked(t, func() bool { return s.v.user.rounds == 0 }) {
		return nil
	}
	o := &order{line: "volume init " + name + " --" + s.with}
	if s.with == "from" {
		o.line += " $DIR/" + file + " --raw"
		t.moveToACopy(s, s.v)
	}
	return o
}

// moveToACopy has the command typed at a server that does not forward it. The name of a file in the traffic would make
// each run of a seed differ.
func (t *trial) moveToACopy(s *scene, v *ledger) {
	for _, m := range t.holders() {
		if f, _ := t.imageOf(m, v); f.fs != nil {
			s.m = m
		}
	}
}

// initNew creates a volume whose client waits until the init has ended.
func (t *trial) initNew(s *scene, from string, c *content) *order {
	t.awaitOrders()
	first := *s
	first.do, first.with, first.how = "create", "3", ""
	create := t.createVolume(&first)
	var v *ledger
	begin := create.begin
	create.mayBeWrong, create.begin = t.retiring != nil, func() func(outcome, answer) {
		end, had := begin(), len(t.ledgers)
		return func(o outcome, a answer) {
			if end(o, a); len(t.ledgers) > had {
				v = t.ledgers[had]
				v.user.parks++
			}
		}
	}
	t.typedIn = t.round()
	if t.attempt(&first, create, patienceMax); v == nil {
		return nil
	}
	t.moveToACopy(s, v)
	empty, p := v.contents[0], s.m.process()
	return &order{line: "volume init " + v.name.now[0] + from, mustWork: true, finally: func() { v.user.parks-- }, begin: func() func(outcome, answer) {
		before := slices.Clone(v.contents)
		v.mayBecome(partsOf(empty, c)...)
		return func(o outcome, _ answer) {
			switch o {
			case done:
				v.contents = []*content{c}
			case refused:
				v.contents = before
			default: // the init keeps holding the volume if its server has died
				v.user.takesOver = p == nil || p.dying.Load() || p.dead() || !t.quiet
			}
		}
	}}
}

// partsOf returns the contents that an init passes through. It writes the blocks that are not empty, in their order.
func partsOf(empty, whole *content) (list []*content) {
	for n := 0; n <= len(whole.sectors); n += blockSectors {
		list = append(list, newContent(slices.Concat(whole.sectors[:n], empty.sectors[n:]), 0))
	}
	return list
}

// removeBackup prefers a removed volume. If that comes back, it must get a complete backup again.
func (t *trial) removeBackup(s *scene) *order {
	v := s.v
	for _, other := range t.ledgers {
		if locked(t, func() bool { return other.state.may(absent) }) && s.rng.IntN(4) > 0 {
			v = other
		}
	}
	if v == nil {
		return nil
	}
	return &order{line: "backup remove " + v.uuid + " --yes --accept-loss", begin: func() func(outcome, answer) {
		lives, version := v.state.is(present), v.state.version
		return func(o outcome, _ answer) {
			switch lives = lives && version == v.state.version; {
			case lives && o == done:
				t.errorf("the backups of %s were removed, although the cluster has it", v.id())
			case !lives && o != refused:
				v.archived = nil
			}
		}
	}}
}

// restoreAll brings a removed volume back from the archive, as after the loss of a cluster. The name in the archive may
// lag behind a rename. It returns nil if no volume suits.
func (t *trial) restoreAll(s *scene) *order {
	t.guard.Lock()
	defer t.guard.Unlock()
	i := slices.IndexFunc(t.ledgers, func(v *ledger) bool {
		name := v.name.now[0]
		return v.state.is(absent) && v.archived != nil && v.name.done == 0 && v.name.sure() && len(t.claimants(name)) == 0 && !t.expects(name)
	})
	if i < 0 {
		return nil
	}
	v := t.ledgers[i]
	from := v.archived
	v.archived, v.expired = nil, true // the new volume takes its place
	return &order{line: "backup restore --all " + v.uuid, once: true, begin: t.bears(v.name.now[0], func() *capture { return from }, habit(s.n)%habits)}
}

// diff must list each sector that has changed between a snapshot and the start of the command, and is not back.
func (t *trial) diff(s *scene, at string, of *takenSnapshot) *order {
	return &order{line: "snapshot diff " + at, begin: func() func(outcome, answer) {
		now := s.v.capture()
		return func(o outcome, a answer) {
			now.ended = true
			var r client.DiffReport
			if o != done || a.decode(&r) != nil {
				return
			}
			for i := range t.sectors() {
				listed := slices.ContainsFunc(r.Extents, func(x client.DifferentExtent) bool {
					return x.Offset <= int64(i*sector) && int64(i*sector) < x.Offset+x.Length
				})
				same := slices.ContainsFunc(of.contents, func(then *content) bool {
					return slices.ContainsFunc(now.contents, func(c *content) bool { return c.at(i) == then.at(i) })
				})
				if !listed && !same {
					t.errorf("the diff of %s lacks sector %d: %+v", at, i, r.Extents)
					return
				}
			}
		}
	}}
}

// looks are the commands that change nothing in the cluster, by variant. $V is a volume, and $N a new number.
var looks = map[string]string{
	"status": "status --all", "events": "events", "jobs": "jobs", "volumes": "volume list", "volume": "volume show $V", "members": "volume member list $V",
	"snapshots": "snapshot list $V", "servers": "server list", "disks": "disk list", "journals": "journal list", "records": "journal show $V",
	"audit": "audit $V", "journal-verify": "journal verify", "journal-dump": "journal dump $V --output $DIR/dump$N",
	"backups": "backup list", "backup-archive": "backup archive show", "backup-status": "backup status", "backup-verify": "backup verify $V",
	"certs": "cert list --dir $DIR/pki", "cert-create": "cert create --dir $DIR/pki --cluster lab --for-client db$N",
}

func (t *trial) look(s *scene, name string) *order {
	line := strings.NewReplacer("$V", name, "$N", fmt.Sprint(locked(t, t.tick))).Replace(looks[s.with])
	if strings.HasPrefix(line, "backup") && t.bucket == nil || strings.HasPrefix(line, "cert") && !t.certs {
		return nil
	}
	o := &order{line: line, once: strings.Contains(looks[s.with], "$N"), mustWork: s.with != "status" && !strings.HasPrefix(s.with, "backup-")}
	if s.with == "records" || s.with == "journal-dump" {
		t.moveToACopy(s, s.v)
		o.needsRecords = true
	}
	return o
}
