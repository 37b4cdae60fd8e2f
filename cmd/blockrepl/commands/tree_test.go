package commands

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// readOnly lists the commands that change nothing, apart from a file that they are asked to write.
var readOnly = []string{
	"check", "status", "events", "audit", "jobs", "report", "version", "completion",
	"volume list", "volume show", "volume xml", "volume member list", "snapshot list", "snapshot diff",
	"backup archive show", "backup status", "backup list", "backup verify", "backup wait", "server list", "disk list", "cert list",
	"project list", "project show", "share list", "share show",
	"journal list", "journal show", "journal verify", "journal dump",
}

// daemons run until they are stopped. The dry run of serve is check.
var daemons = []string{"serve", "dev", "docker serve", "share serve", "web"}

// eachVerb calls visit for every visible command that does something itself.
func eachVerb(visit func(path string, c *cli.Command)) {
	walk(newApp(io.Discard, io.Discard).Commands, nil, func(path []string, c *cli.Command) {
		if !c.Hidden && len(c.Subcommands) == 0 {
			visit(strings.Join(path, " "), c)
		}
	})
}

func TestEveryRegisteredCommandHasOnePlace(t *testing.T) {
	for noun, list := range entries {
		if c, path := descend(tree(), strings.Fields(noun)); strings.Join(path, " ") != noun || c != nil && len(c.Subcommands) != len(list) {
			t.Errorf("%s is registered below %q, which is no noun", list[0].build().Name, noun)
		}
		for i, e := range list[1:] {
			if e.rank == list[i].rank {
				t.Errorf("%s and %s have the same rank below %q", e.build().Name, list[i].build().Name, noun)
			}
		}
	}
}

func TestWhateverChangesSomethingHasADryRun(t *testing.T) {
	eachVerb(func(path string, c *cli.Command) {
		if want := !slices.Contains(readOnly, path) && !slices.Contains(daemons, path); hasFlag(c.Flags, "dry-run") != want {
			t.Errorf("%s has --dry-run: %v, want %v", path, !want, want)
		}
	})
}

// sharedFlags gives the one meaning of each flag that is described in more than one way, apart from the options
// of a volume.
var sharedFlags = map[string]string{
	"accept-damage":  "continue although a scrub has found a difference",
	"accept-loss":    "continue although data is given up",
	"all":            "leave nothing out",
	"as-platform":    "a plugin passes on the order of its platform's user",
	"async":          "the server gets an asynchronous copy",
	"at":             "a moment of a volume's past",
	"cluster":        "the cluster's name",
	"dir":            "the directory of the command's own files",
	"door":           "the server holds no volumes",
	"from":           "read this file",
	"ignore-archive": "the archive does not count",
	"key":            "the archive's encryption key is in this file",
	"no-wait":        "return once the work has begun",
	"output":         "write this file",
	"project":        "the command is limited to this project",
	"project-id":     "the project takes this id, which it has elsewhere or had earlier",
	"readonly":       "the client only reads",
	"size":           "the size of the new volume",
	"socket":         "the path of a unix socket",
	"undo":           "take back what the command has done",
	"valid":          "how long the credential lasts",
	"volume":         "the name of the volume that the command is about",
	"volumes":        "patterns of the names of volumes",
	"watch":          "continue until interrupted",
	"winner":         "this server's data is kept",
	"witness":        "the server votes, and holds no data",
	"yes":            "do not ask",
}

func TestAFlagHasOneMeaning(t *testing.T) {
	first := map[string][2]string{} // the command that has the flag first, and its text there
	defaults := regexp.MustCompile(` \(default: .*`)
	eachVerb(func(path string, c *cli.Command) {
		if path == "serve" || path == "check" { // their flags are the keys of the configuration
			return
		}
		for _, o := range cmdline.OptionTexts(c.VisibleFlags()) {
			name, text := strings.TrimLeft(o.Names[0], "-"), defaults.ReplaceAllString(o.Usage, "")
			if name == "force" {
				t.Errorf("%s shows --force; name the check that is overridden", path)
			}
			if other, seen := first[name]; !seen {
				first[name] = [2]string{path, text}
			} else if other[1] != text && sharedFlags[name] == "" && option.Find(name) == nil {
				t.Errorf("--%s is %q in %s, and %q in %s: rename one, or add their meaning to sharedFlags", name, other[1], other[0], text, path)
			}
		}
	})
}

func TestWrongGuessesGetASuggestion(t *testing.T) {
	for typed, want := range map[string]string{
		"volume ls": `"volume list"`, "volume rm db": `"volume remove"`, "volume destroy db": `"volume remove"`, "volume grow": `"volume resize"`,
		"volumes": `"volume"`, "snap create": `"snapshot"`, "volume snapshot db": `"snapshot"`, "snapshot clone": `"volume clone"`,
		"snapshot delete": `"snapshot remove"`, "snapshot restore": `"snapshot rollback"`, "snapshot protect": `"snapshot hold"`,
		"server add": `"server invite"`, "server remove": `"server retire"`, "node": `"server"`, "df": `"disk"`, "map": `"attach"`,
		"create": `"volume create" or "snapshot create" or "project create" or "cert create"`, "scrub": `"volume scrub"`, "promot": `"volume promote"`,
		"volume resise": `"volume resize"`, "volume member rm": `"volume member remove"`, "volume rename a b --dryrun": `"--dry-run"`,
		"snapshot create db monday":   "blockrepl snapshot create db@monday",
		"rollback db@monday":          `"snapshot rollback"`,
		"volume create --name db 10G": "NAME is an argument",
	} {
		if code, out, errs := runHere(t, strings.Fields(typed)...); code != term.ExitUsage || out != "" || !strings.Contains(errs, want) {
			t.Errorf("%s: exit %d, stdout %q, stderr %q, want %s", typed, code, out, errs, want)
		}
	}
}

func TestEachHabitHasOneRow(t *testing.T) {
	seen := map[string]bool{}
	for theirs := range foreignWords {
		for word := range strings.FieldsSeq(theirs) {
			if seen[word] {
				t.Errorf("%s has two rows, whose order is random", word)
			}
			seen[word] = true
		}
	}
}

func TestSizesAndOptionsMayBeTypedAsFlags(t *testing.T) {
	for _, c := range [][3]string{
		{"volume create", "--size 1G db --copies 2", "db --copies 2 1G"},
		{"volume resize", "db --size=2G", "db 2G"},
		{"volume set", "db --iops 2k --dry-run --scrub-every=7d", "db --dry-run iops=2k scrub_every=7d"},
		{"volume set", "db -- --iops 2k", "db -- --iops 2k"},
		{"volume set", "db --label --dry-run", "db --label --dry-run"},
		{"volume create", "db --size", "db --size"},
		{"backup archive set", "--keep-bases 3 --yes --key=/k", "--yes keep_bases=3 key=/k"},
		{"volume import", "- db --size 1G", "- db --size 1G"},
	} {
		if got := strings.Join(flagsAsArguments(strings.Fields(c[0]), strings.Fields(c[1])), " "); got != c[2] {
			t.Errorf("%s %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}
