package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// scriptsCommit is release 0.3.0, the last one with the old spellings. Unlike previousCommit, it never moves.
const scriptsCommit = "af01a069"

// releasedScript holds lines of the manual of 0.3.0, in an order in which they make sense. Each begins with its exit
// status, and with "~" if its text depends on timing.
const releasedScript = `0 bookmark list vol0
0 bookmark vol0 before-upgrade
0 bookmark vol0 monday --keep 7d
0 bookmark vol0 year-end --hold --json
0 bookmark hold vol0 monday
0 bookmark release vol0 monday
0 bookmark list vol0
0 bookmark list vol0 --json
3 bookmark vol0 monday
0 diff vol0 before-upgrade monday
0 diff vol0 monday --json
0 volume create vol1 4MiB --servers a,b,c --iops 500 --bandwidth 20MiB --bookmarks daily:7 --force
0 volume create vol2 4MiB --servers a,b --witness c --json
0 bookmark vol0 vol1 nightly --keep 7d
0 bookmark remove vol0 vol1 nightly
0 bookmark remove vol0 year-end
0 rollback vol0 --to before-upgrade --dry-run
2 rollback vol0 --to before-upgrade
0 rollback vol0 --to before-upgrade --yes --force --json
0 volume clone vol0@monday test
0 resize vol1 8MiB --force
3 resize vol1 4MiB --json
0 set vol0 bookmarks=hourly:24,daily:7,weekly:4 --json
0 set vol0 iops=2000 bandwidth=100MiB
0 set vol0 keep=32GiB
0 set vol0 heal_after=30m history=24h label=web follow=off iops=off bandwidth=off
0 set vol0 history=off heal_after=off
2 set vol0 bookmarks=
0 verify vol0 --repair --from b
0 verify vol0 --json
0 member list vol0
0 member list vol0 --json
0 member remove vol0 c --dry-run
0 promote vol0 --dry-run
0 promote vol0 --json
3 resolve vol0 --keep a
3 init vol0 --keep
0 forget vol0 c --undo
0 volume rename vol2 db
0 volume remove db --yes --force
0 volume restore db --json
0 ~balance --dry-run
0 ~balance --copies --dry-run
0 heal
3 heal c --all-volumes
3 retire c --force
0 server undrain c
0 ~volume list --name test
0 volume list --json
0 ~status --json --name vol0
0 ~server list
0 ~disk list
0 ~events vol0 --since 1h
0 ~journal show vol0 --data
0 cert revoked
0 archive list --json
1 archive verify none --data
1 restore copy --volume none --to -1d --dry-run
0 archive wait vol1`

// A script of 0.3.0 gets the same from this program as from its own. The servers are new in both runs.
func TestReleasedScriptsKeepWorking(t *testing.T) {
	programs := []string{releasedProgram(t, scriptsCommit), program}
	lines := strings.Split(releasedScript, "\n")
	var outcomes [2][]outcome
	var all sync.WaitGroup
	for i, path := range programs {
		archive := t.TempDir()
		c := startCluster(t, setup{size: "4MiB", peerTimeout: 10 * time.Second, tables: func(*server) string { return fmt.Sprintf("[archive]\nurl = \"file://%s\"\n", archive) }})
		admin := c.master().admin
		all.Go(func() {
			for _, line := range lines {
				outcomes[i] = append(outcomes[i], cliOf(t, path, append(strings.Fields(strings.TrimPrefix(line[2:], "~")), "--admin", admin)...))
			}
		})
	}
	all.Wait()
	for i, line := range lines {
		old, now := outcomes[0][i], outcomes[1][i]
		switch want := int(line[0] - '0'); {
		case old.code != want || now.code != want || (old.stderr == "") != (now.stderr == ""):
		case strings.Contains(line, "--json") && !hasFields(old.stdout, now.stdout):
		case !strings.Contains(line, "--json") && line[2] != '~' && stable(old.stdout) != stable(now.stdout):
		case line[2] == '~' && !slices.Equal(columnHeads.FindAllString(old.stdout, -1), columnHeads.FindAllString(now.stdout, -1)):
		default:
			continue
		}
		t.Errorf("%s\n0.3.0: %v\nnow: %v", line, old, now)
	}
}

var (
	columnHeads = regexp.MustCompile(`(?m)^[A-Z]{4,}\b|  [A-Z]{4,}\b`)
	// varying matches hints, which are in today's spelling, numbers, and the offsets that times have gained.
	varying = regexp.MustCompile("`?blockrepl [^\n]*|:[0-9]{2}[-+][0-9:]{5}|:?[0-9.]+( ?[KM]?i?B)?")
)

func stable(text string) string {
	return strings.Join(strings.Fields(varying.ReplaceAllString(text, "#")), " ")
}

// hasFields reports whether the JSON text now has the fields of old, as deep as they do not depend on timing.
func hasFields(old, now string) bool {
	var a, b any
	if json.Unmarshal([]byte(old), &a) != nil || json.Unmarshal([]byte(now), &b) != nil {
		return old == now
	}
	fields := func(v any) []string {
		if list, _ := v.([]any); len(list) > 0 {
			v = list[0]
		}
		object, _ := v.(map[string]any)
		return slices.Collect(maps.Keys(object))
	}
	return !slices.ContainsFunc(fields(a), func(name string) bool { return !slices.Contains(fields(b), name) })
}
