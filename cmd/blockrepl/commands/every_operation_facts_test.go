package commands

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"regexp"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/team"
)

// observer describes a cluster by named facts. Unlike examiner.state, they can be compared with those of another cluster.
type observer struct {
	*examiner
	facts  map[string]string
	cursor string            // of the audit trail
	values map[string]string // of the variables in rows
}

// placementFact begins the names of the facts that say where a volume is.
const placementFact = "placement of "

// byChance matches what differs between two equal clusters: temporary directories, random ids, times, ages,
// sequence numbers, and the server that objects first.
var byChance = regexp.MustCompile(`/[^ ]*/disk\.raw|server \w has|[0-9a-f]{8,}(-[0-9a-f]{4,})*|\d\d:\d\d:[\d.]+|\b[\d.]+ ?(ms|s|seconds?)\b|(number |before-rollback-|quarantine=)[\w.-]+`)

func withoutChance(text string) string { return byChance.ReplaceAllString(text, "${3}*") }

// observe waits for the cluster, and returns the facts and the operator's audit entries that are new since the last call.
func (ob *observer) observe() (changes map[string]string, entries []client.AuditEntry) {
	time.Sleep(2 * time.Second) // some changes, such as a drain, are not in the state that quiet watches
	ob.quiet()
	before := ob.facts
	ob.facts = map[string]string{}
	ob.values = map[string]string{"TMP": ob.dir, "ARCHIVE": archivetest.Store{}.String(), "QUARANTINE": ob.quarantine("$QUARANTINE")}
	ob.noteStatus()
	ob.noteLists()
	trail, err := ob.Operator(0).Audit(ob.T.Context(), client.AuditQuery{After: ob.cursor, Actor: "root"})
	ob.Must(nil, err)
	ob.cursor = trail.Cursor
	return changedFacts(before, ob.facts), append(trail.Entries, trail.Unfinished...)
}

func changedFacts(before, after map[string]string) map[string]string {
	changes := map[string]string{}
	for fact := range before {
		changes[fact] = "(gone)"
	}
	for fact, value := range after {
		changes[fact] = value
		if before[fact] == value {
			delete(changes, fact)
		}
	}
	return changes
}

// expand replaces the variables in a row's input.
func (ob *observer) expand(input string) string {
	return os.Expand(input, func(name string) string {
		if ob.values[name] == "" {
			ob.T.Errorf("`%s`: $%s has no value among %q", input, name, ob.values)
		}
		return ob.values[name]
	})
}

// note stores a fact, or one fact for each field of a struct or a map.
func (ob *observer) note(fact string, value any) {
	text, err := json.Marshal(value)
	ob.Must(nil, err)
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		ob.facts[withoutChance(fact)] = string(text)
	}
	for name, field := range fields {
		ob.note(fact+": "+name, field)
	}
}

// noteFailure stores the failure of a query, because some scenes have no majority, or no archive.
func (ob *observer) noteFailure(query string, err error) {
	if err != nil {
		ob.note("failure of "+query, client.CauseOf(err))
	}
}

func (ob *observer) noteStatus() {
	st, err := ob.Operator(0).ClusterStatus(ob.T.Context(), "")
	ob.Must(nil, err)
	for i := range st.ClusterVolumes {
		ob.noteVolume(&st.ClusterVolumes[i])
	}
	for _, s := range st.Servers {
		ob.note("server "+s.Server, map[string]any{"draining": s.Draining, "cordoned": s.Cordoned, "in maintenance": !s.MaintenanceUntil.IsZero()})
		for _, d := range s.Disks {
			ob.note("disk "+s.Server+"/"+d.Name, d.State)
			for _, image := range d.Found {
				ob.note("found image of "+image.Volume, image.Fate)
				ob.values["IMAGE_"+image.Volume] = image.Path
			}
		}
	}
}

func (ob *observer) noteVolume(v *client.ClusterVolume) {
	ob.values["UUID_"+v.Name] = v.UUID
	ob.note("state of "+v.Name, v.State)
	ob.note(placementFact+v.Name+": master", v.Master)
	for _, m := range v.Roster {
		ob.note(placementFact+v.Name+" on "+m.Server, m)
	}
	if v.Standby != nil {
		ob.note("standby "+v.Name, v.Standby.State)
	}
	options, err := ob.Operator(0).GetVolume(ob.T.Context(), v.Name)
	ob.noteFailure("volume "+v.Name, err)
	options.UUID, options.Image, options.Servers, options.Witnesses = "", nil, nil, nil
	ob.note("volume "+v.Name, options)
	if v.Name == "db" && v.State == client.StateHealthy && v.Standby == nil {
		fence, err := ob.Operator(0).Fence(ob.T.Context(), v.Name, client.FenceRequest{Client: "client"})
		ob.noteFailure("the token of db", err)
		ob.note("token of db", fence.Token)
	}
	list, err := ob.Operator(0).Snapshots(ob.T.Context(), v.Name)
	ob.noteFailure("snapshots of "+v.Name, err)
	for _, b := range list.Snapshots {
		ob.values["SEQ_"+v.Name+"_"+b.Name] = fmt.Sprint(b.Seq)
		if !b.Automatic && b.Schedule == "" { // the clock makes the others
			ob.note("snapshot "+v.Name+"@"+b.Name, map[string]any{"held": b.Held, "hours left": (b.LeftSeconds + 1800) / 3600})
		}
	}
	for _, s := range ob.Servers {
		if s != nil && s.ID().String() == v.Master && s.Volume(v.Name) != nil && s.Volume(v.Name).Image != nil {
			start := make([]byte, 4096)
			ob.Must(nil, s.Volume(v.Name).Image.ReadAt(start, 0))
			ob.note("checksum of the first block of "+v.Name, crc32.ChecksumIEEE(start))
		}
	}
}

func (ob *observer) noteLists() {
	ob.note("db has a quarantine", ob.values["QUARANTINE"] != "none")
	for _, kept := range listedAt[client.VolumeList](ob, "/v1/volumes").Removed {
		if !kept.Copy {
			ob.note("removed volume "+kept.Name, kept.SizeBytes)
		}
	}
	for _, p := range listedAt[client.ProjectList](ob, "/v1/projects").Projects {
		ob.note("project "+p.Name, map[string]any{"patterns": p.Patterns, "quota": p.Quota})
		ob.note("joined ids of "+p.Name, listedAt[client.ProjectDetail](ob, "/v1/projects/"+p.Name).JoinedIDs)
	}
	for _, m := range listedAt[team.TemplateList](ob, "/v1/templates").Templates {
		ob.note("template "+m.Volume+"@"+m.Snapshot, audienceOf(m))
	}
	for _, s := range listedAt[client.ShareList](ob, client.SharesPath).Shares {
		ob.note("share "+s.Volume, map[string]any{"spec": s.ShareSpec, "gateway": s.Gateway})
	}
	for _, r := range listedAt[[]client.Revocation](ob, client.RevocationsPath) {
		ob.note("revocation of "+r.Role+" "+r.Name, r.Cause)
	}
	ob.note("archive setting", listedAt[client.ArchiveSetting](ob, client.ArchiveSettingPath).Values)
	for _, v := range listedAt[client.ArchiveList](ob, "/v1/archive").Volumes {
		ob.values["BACKUP_"+v.Volume] = v.UUID
	}
	ob.note("old has a backup", ob.values["BACKUP_old"] != "") // those of new volumes appear at any time
}

func listedAt[List any](ob *observer, path string) (list List) {
	body, err := ob.Operator(0).Get(ob.T.Context(), path)
	ob.noteFailure(path, err)
	if err == nil {
		defer body.Close()
		ob.Must(nil, json.NewDecoder(body).Decode(&list))
	}
	return list
}
