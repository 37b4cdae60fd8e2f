package bubble

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// played names the kind of action that types each command of the program. The profile `pairs` checks that it is true.
var played = map[string]string{
	"volume create": "create", "volume remove": "remove", "volume undelete": "undelete", "volume rename": "rename", "volume resize": "resize",
	"volume set": "set", "volume clone": "clone", "volume import": "import", "volume init": "init", "volume scrub": "scrub",
	"volume promote": "promote", "volume resolve": "resolve", "volume recover": "recover",
	"project create": "project-create", "project set": "project-set", "project remove": "project-remove",
	"project list": "project-look", "project show": "project-look",
	"volume member add": "member-add", "volume member remove": "member-remove", "volume member exclude": "exclude",
	"snapshot create": "snapshot", "snapshot remove": "snapshot-remove", "snapshot hold": "hold", "snapshot release": "release",
	"snapshot rollback": "rollback", "snapshot diff": "diff",
	"backup wait": "backup-wait", "backup drill": "backup-drill", "backup restore": "backup-restore", "backup remove": "backup-remove",
	"backup archive set": "backup-set", "backup archive clear": "backup-clear", "backup archive show": "look",
	"server drain": "drain", "server undrain": "undrain", "server cordon": "cordon", "server retire": "retire", "server heal": "heal",
	"server balance": "balance", "server invite": "invite", "disk drain": "disk-drain", "disk undrain": "undrain",
	"cert renew": "cert-renew", "cert revoke": "cert-revoke", "server uncordon": "calm", "journal drop": "split",
	"share create": "share", "share set": "share", "share move": "share", "share remove": "share", "share list": "share", "share show": "share",
	"share stop": "share", "share start": "share",
	"status": "look", "events": "look", "audit": "look", "jobs": "look", "volume list": "look", "volume show": "look", "volume member list": "look",
	"snapshot list": "look", "backup status": "look", "backup list": "look", "backup verify": "look", "server list": "look",
	"disk list": "look", "cert list": "look", "cert create": "look",
	"journal list": "look", "journal show": "look", "journal verify": "look", "journal dump": "look",
}

// unplayedCommands says why no fleet types the other commands. The tests of packages commands and e2e do. Each reason
// stands in its command's file.
func unplayedCommands(t *testing.T) map[string]string {
	directive := regexp.MustCompile(`(?m)^\s*//fleet:skip ([a-z -]+): (.+)$`)
	files, _ := filepath.Glob("../../../cmd/blockrepl/commands/*.go") // the pattern is valid
	reasons := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range directive.FindAllStringSubmatch(string(text), -1) {
			reasons[m[1]] = m[2]
		}
	}
	return reasons
}

// commandFlags returns the flags of each command that the program's help shows.
var commandFlags = sync.OnceValue(func() map[string][]string {
	all, off, flag := map[string][]string{}, &machine{w: &world{}}, regexp.MustCompile(`(?m)^ +(?:-\w, )?(--[a-z-]+)`)
	var visit func(path string)
	visit = func(path string) {
		if help := off.shell(context.Background(), path+" --help").stdout; !strings.Contains(help, "blockrepl"+path+" COMMAND ") {
			_, options, _ := strings.Cut(help, "\nOPTIONS:")
			all[path[1:]] = nil
			for _, found := range flag.FindAllStringSubmatch(options, -1) {
				all[path[1:]] = append(all[path[1:]], found[1])
			}
			return
		}
		for _, word := range strings.Fields(off.shell(context.Background(), path+" --generate-bash-completion").stdout) {
			visit(path + " " + word)
		}
	}
	visit("")
	return all
})

// pathOf returns the command of a line, such as "volume member add", or "".
func pathOf(line string) string {
	for words := strings.Fields(line); len(words) > 0; words = words[:len(words)-1] {
		if _, ok := commandFlags()[strings.Join(words, " ")]; ok {
			return strings.Join(words, " ")
		}
	}
	return ""
}

func TestFleetTypesEveryCommand(t *testing.T) {
	unplayed := unplayedCommands(t)
	for path := range commandFlags() {
		if _, ok := kinds[played[path]]; ok == (unplayed[path] != "") {
			t.Errorf("`blockrepl %s` needs either an action in kinds and a line in played, or `//fleet:skip %[1]s: REASON` in its file", path)
		}
	}
	for _, path := range slices.Concat(slices.Collect(maps.Keys(played)), slices.Collect(maps.Keys(unplayed))) {
		if pathOf(path) != path {
			t.Errorf("there is no command `blockrepl %s`", path)
		}
	}
	if got, want := overridesOf("volume remove v"), []string{"--disconnect", "--no-majority", "--accept-loss"}; !slices.Equal(got, want) {
		t.Errorf("volume remove has the overrides %q, want %q", got, want)
	}
}
