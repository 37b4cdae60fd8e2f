package commands

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/urfave/cli/v2"
)

// pseudoVersion matches the end of a Go pseudo-version, which has the time and the first digits of an untagged commit.
var pseudoVersion = regexp.MustCompile(`[-.](\d{4})(\d\d)(\d\d)\d{6}-([0-9a-f]{12})(\+dirty)?$`)

// builtFrom extracts version, commit and date from the build info. For an untagged build it returns the argument
// unknown as the version.
func builtFrom(info *debug.BuildInfo, unknown string) (version, commit, date string) {
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value[:min(12, len(s.Value))]
		case "vcs.time":
			date, _, _ = strings.Cut(s.Value, "T")
		}
	}
	tag := info.Main.Version
	if m := pseudoVersion.FindStringSubmatch(tag); m != nil {
		return unknown, cmp.Or(commit, m[4]), cmp.Or(date, m[1]+"-"+m[2]+"-"+m[3])
	}
	if number, ok := strings.CutPrefix(tag, "v"); ok {
		return number, commit, date
	}
	return unknown, commit, date
}

func init() {
	//fleet:skip version: it asks no server
	register("", 250, versionCommand)
}

func versionCommand() *cli.Command {
	return &cli.Command{
		Name:      "version",
		Usage:     "print the version",
		UsageText: "blockrepl version [--json]",
		Description: `Prints version, commit, Go version and platform.

EXIT STATUS:
   0 done   2 wrong usage`,
		Flags: []cli.Flag{jsonFlag()},
		Action: localAction(noArguments, func(c *cli.Context) error {
			if c.Bool("json") {
				return term.PrintJSON(c.App.Writer, map[string]string{"version": version, "commit": commit, "date": date,
					"go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH})
			}
			fmt.Fprintf(c.App.Writer, "blockrepl %s", version)
			if commit != "" {
				fmt.Fprintf(c.App.Writer, " (%s, %s)", commit, date)
			}
			fmt.Fprintf(c.App.Writer, " %s %s/%s\n", runtime.Version(), runtime.GOOS, runtime.GOARCH)
			return nil
		}),
	}
}
