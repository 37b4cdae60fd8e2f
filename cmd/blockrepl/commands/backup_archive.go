package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() {
	register("backup archive", 10, backupArchiveSetCommand)
	register("backup archive", 20, backupArchiveShowCommand)
	register("backup archive", 30, backupArchiveClearCommand)
}

func backupArchiveSetCommand() *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "set the archive of all servers, or change how they back up",
		UsageText: "blockrepl backup archive set [URL] [KEY=VALUE...] [--yes] [options]",
		Description: `Changes the given keys of the cluster's archive setting. The other keys keep their values, and
KEY= resets one. The servers use the change at once. Never type a secret: put the key and the
credentials into files at the same paths on every server, readable for the server's user.

First each server that answers reads those files, and reads and writes the archive. One server
also sends every kind of request that backups need, with an object of 32 MiB. If any of that
fails, or if the servers' keys differ, nothing changes. Doors need no files.

Before it changes the address, the key or the lock, or deletes backups sooner, the command says
what that does to existing backups, and asks. Without a terminal it then needs --yes, and
also --accept-loss if the change deletes backups.

KEYS:
` + archiveKeysHelp() + `
EXAMPLES:
   blockrepl backup archive set 's3://backups/lab?credentials=/etc/blockrepl/archive.credentials'
   blockrepl backup archive set file:///mnt/backup/lab key=/etc/blockrepl/archive.key --dry-run
   blockrepl backup archive set keep=720h
` + volumeExits,
		Flags:  withTimeout(adminFlags(yesFlag(), acceptLossFlag("backups"), dryRunFlag(), noMajorityFlag()), 15*time.Minute),
		Action: adminAction(anyArguments, backupArchiveSet),
	}
}

// archiveKeysHelp lists the keys of the archive setting, each with its default.
func archiveKeysHelp() (text string) {
	defaults := uploader.DefaultSettings()
	for _, key := range uploader.SettingKeys() {
		text += fmt.Sprintf("   %s=%s\n      %s\n", key.Name, defaults.Values()[key.Name], key.Help)
	}
	return text
}

// startsWithScheme tells a URL from a KEY=VALUE, although both may contain an equals sign.
var startsWithScheme = regexp.MustCompile(`^[a-zA-Z0-9]+://`)

func backupArchiveSet(c *cli.Context, a *client.Client) error {
	if c.NArg() == 0 {
		return term.Usagef("backup archive set: want the archive's URL, such as file:///mnt/backup/lab, or KEY=VALUE, such as keep=720h")
	}
	values := map[string]string{}
	for i, word := range c.Args().Slice() {
		if startsWithScheme.MatchString(word) {
			word = "url=" + word
		}
		key, value, ok := strings.Cut(word, "=")
		if !ok { // do not quote the word, because it may be a secret
			return term.Usagef("backup archive set: argument %d is neither KEY=VALUE nor a URL such as file:///path or s3://bucket/prefix", i+1)
		}
		key = strings.ReplaceAll(key, "-", "_")
		if _, twice := values[key]; twice {
			return term.Usagef("backup archive set: %.16q is given twice", key)
		}
		values[key] = value
	}
	// Check the values here too, so that a secret that was typed by mistake never leaves this host.
	settings, err := uploader.ParseSettings(values)
	if err = cmp.Or(err, uploader.CheckTimes(values)); err != nil {
		return term.Usagef("%w", err)
	}
	for key, spelled := range settings.Values() {
		if values[key] != "" {
			values[key] = spelled // the setting is stored in its standard spelling
		}
	}
	return changeArchive(c, a, client.SetArchiveRequest{Values: values}, "change")
}

func backupArchiveClearCommand() *cli.Command {
	return &cli.Command{
		Name:      "clear",
		Usage:     "remove the cluster's archive setting, which stops the backups",
		UsageText: "blockrepl backup archive clear [--yes] [options]",
		Description: `Removes the cluster's archive setting with all its keys. The servers stop making backups, except
those with a table [archive] in their configuration. The archive keeps what it has.
On a terminal the command asks first; elsewhere it needs --yes.

EXAMPLES:
   blockrepl backup archive clear --dry-run
` + volumeExits,
		Flags: withTimeout(adminFlags(yesFlag(), dryRunFlag(), noMajorityFlag()), time.Minute),
		Action: adminAction(noArguments, func(c *cli.Context, a *client.Client) error {
			return changeArchive(c, a, client.SetArchiveRequest{Clear: true}, "clear")
		}),
	}
}

// changeArchive sends a change of the archive setting. If the change affects existing backups, the operator must first
// type word.
func changeArchive(c *cli.Context, a *client.Client, q client.SetArchiveRequest, word string) error {
	q.NoMajority = c.Bool("no-majority")
	q.DryRun, q.AcceptConsequences = true, true
	q.AcceptLoss = c.Bool("accept-loss") || asks(c) // the question names every loss
	if !c.Bool("dry-run") && !c.Bool("yes") {
		plan, err := askOnce(c, a.SetArchive, q)
		if err != nil {
			return err
		}
		if len(plan.Consequences) > 0 {
			if !c.Bool("json") {
				printConsequences(c.App.ErrWriter, "this change affects existing backups:", plan.Consequences)
			}
			if err := confirm(c, fmt.Sprintf("Type %q to continue:", word), word); err != nil {
				return err
			}
		}
		q.IfVersion = &plan.PreviousVersion // the operator's answer holds only for the setting that the plan saw
	}
	q.DryRun = c.Bool("dry-run")
	return clusterCommand(c, a.SetArchive, q, func(w io.Writer, r *client.SetArchiveReport) { printArchiveChange(c, w, r) })
}

func printConsequences(w io.Writer, heading string, consequences []string) {
	if len(consequences) > 0 {
		fmt.Fprintf(w, "%s\n  * %s\n", heading, strings.Join(consequences, "\n  * "))
	}
}

func printArchiveChange(c *cli.Context, w io.Writer, r *client.SetArchiveReport) {
	switch {
	case r.Archive == "" && !r.Changed:
		fmt.Fprintln(w, "the cluster has no archive setting"+would(c, "", ", and would stay without one"))
	case r.Archive == "":
		fmt.Fprintln(w, would(c, "cleared", "would clear"), "the cluster's archive setting")
	case !r.Changed:
		fmt.Fprintf(w, "the archive setting %s as it is; it works on %s\n", would(c, "stays", "would stay"), strings.Join(r.Tried, " "))
	default:
		fmt.Fprintf(w, "%s the cluster's archive to %s; it works on %s\n", would(c, "set", "would set"), r.Archive, strings.Join(r.Tried, " "))
	}
	printArchiveValues(w, r.Values)
	printConsequences(w, "what this means for existing backups:", r.Consequences)
	warn(w, r.Warnings...)
}

func printArchiveValues(w io.Writer, values map[string]string) {
	t := term.NewTable(w)
	for _, key := range uploader.SettingKeys() {
		if value, set := values[key.Name]; set {
			t.Row("  "+key.Name, value)
		}
	}
	t.Flush()
}

func backupArchiveShowCommand() *cli.Command {
	return &cli.Command{
		Name:      "show",
		Usage:     "show the cluster's archive setting, and what each server uses",
		UsageText: "blockrepl backup archive show [options]",
		Description: `Shows the keys of the cluster's archive setting. For each server it says whether the server uses
that setting or a table [archive] of its own, or why the server cannot use the setting. The
output has no secrets. Keep it outside the cluster, because a restore after a disaster needs
the url.

EXAMPLES:
   blockrepl backup archive show

EXIT STATUS:
   0 done   1 an error   2 wrong usage   6 the server does not answer
   4 a server cannot use the setting, or uses another archive or key;
     or the setting may be outdated`,
		Flags: adminFlags(),
		Action: queryAction(noArguments, func(ctx context.Context, c *cli.Context, a *client.Client) error {
			s, err := a.ArchiveSetting(ctx)
			if err != nil {
				return err
			}
			serious := s.Incomplete != "" || slices.ContainsFunc(s.Notes, func(n client.ArchiveNote) bool { return n.Serious })
			return cmp.Or(output(c, s, func(w io.Writer) { printArchiveSetting(w, &s) }), unhealthyIf(serious))
		}),
	}
}

func printArchiveSetting(w io.Writer, s *client.ArchiveSetting) {
	switch {
	case len(s.Values) > 0:
		fmt.Fprintln(w, "the cluster's archive setting:")
		printArchiveValues(w, s.Values)
	case s.Incomplete != "":
		fmt.Fprintln(w, "this server knows of no archive setting")
	default:
		fmt.Fprintln(w, "the cluster has no archive setting; to make one: "+finding.Run("backup archive set", "URL").Text)
	}
	t := term.NewTable(w)
	t.Row("SERVER", "USES", "ARCHIVE")
	for i := range s.Servers {
		u := &s.Servers[i]
		where := cmp.Or(u.Archive, "-")
		if u.Fingerprint != "" {
			where += ", encrypted"
		}
		t.Row(u.Server, archiveSourceText(u), where)
		if u.Problem != "" && (u.Door || u.Source == client.ArchiveUnknown) { // the notes have the other problems
			t.Line("  " + u.Problem)
		}
	}
	t.Flush()
	for _, n := range s.Notes {
		fmt.Fprintf(w, "! %s\n  next: %s\n", n.Reason, n.Next)
	}
	warn(w, s.Incomplete)
}

func archiveSourceText(u *client.ArchiveUse) string {
	switch {
	case u.Source == client.ArchiveFromFile:
		return "the table in its file"
	case u.Source == client.ArchiveUnknown:
		return "unknown"
	case u.Archive != "":
		return "the cluster's setting"
	case u.Door:
		return "nothing; a door needs none"
	}
	return "nothing"
}
