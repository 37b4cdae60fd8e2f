package commands

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// tree returns all commands, in the order in which the help lists them. Their spellings in release 0.3.0 are in
// aliases.go.
func tree() []*cli.Command {
	return []*cli.Command{
		devCommand(),
		setupCommand(),
		joinCommand(),
		serveCommand(),
		checkCommand(),

		statusCommand(),
		eventsCommand(),
		auditCommand(),
		jobsCommand(),
		webCommand(),

		noun("volume", "create, change, repair and remove volumes", volumeHelp,
			volumeCreateCommand(),
			volumeListCommand(),
			volumeShowCommand(),
			setCommand(),
			resizeCommand(),
			volumeRenameCommand(),
			volumeCloneCommand(),
			volumeImportCommand(),
			initCommand(),
			volumeRemoveCommand(),
			volumeUndeleteCommand(),
			volumeRecoverCommand(),
			scrubCommand(),
			promoteCommand(),
			resolveCommand(),
			volumeAdmitCommand(),
			noun("volume member", "change the servers of a volume: add, remove, exclude, list", memberHelp,
				memberAddCommand(),
				memberRemoveCommand(),
				memberExcludeCommand(),
				memberListCommand(),
			),
		),
		noun("snapshot", "keep the state of a volume, and go back to it", snapshotHelp,
			snapshotCreateCommand(),
			snapshotListCommand(),
			snapshotRemoveCommand(),
			snapshotHoldCommand(),
			snapshotReleaseCommand(),
			snapshotDiffCommand(),
			snapshotRollbackCommand(),
		),
		noun("backup", "set up, check and restore the backups in the archive", backupHelp,
			noun("backup archive", "say where the cluster's backups go: set, show, clear", backupArchiveHelp,
				backupArchiveSetCommand(),
				backupArchiveShowCommand(),
				backupArchiveClearCommand(),
			),
			backupStatusCommand(),
			backupListCommand(),
			backupVerifyCommand(),
			backupWaitCommand(),
			backupDrillCommand(),
			backupRestoreCommand(),
			backupFollowCommand(),
			backupActivateCommand(),
			backupRemoveCommand(),
			backupPruneCommand(),
		),
		noun("server", "add, empty and remove the servers of the cluster", serverHelp,
			serverListCommand(),
			inviteCommand(),
			serverCordonCommand(),
			serverUncordonCommand(),
			serverDrainCommand(),
			serverUndrainCommand(),
			retireCommand(),
			healCommand(),
			balanceCommand(),
		),
		noun("disk", "list and empty the disks of the servers", diskHelp,
			diskListCommand(),
			diskDrainCommand(),
			diskUndrainCommand(),
			diskDiscardCommand(),
		),
		noun("project", "give teams their volume names and quotas", projectHelp,
			projectCreateCommand(),
			projectListCommand(),
			projectShowCommand(),
			projectSetCommand(),
			projectRemoveCommand(),
		),
		noun("cert", "manage the certificates of servers, clients and admins", certHelp,
			certCreateCommand(),
			certListCommand(),
			certRenewCommand(),
			certRevokeCommand(),
		),

		attachCommand(),
		detachCommand(),
		noun("share", "export volumes by NFS, iSCSI and NVMe/TCP", shareHelp,
			shareCreateCommand(),
			shareListCommand(),
			shareShowCommand(),
			shareSetCommand(),
			shareMoveCommand(),
			shareRemoveCommand(),
			shareServeCommand(),
		),
		noun("docker", "the volume plugin for Docker and Podman", dockerHelp,
			dockerServeCommand(),
			dockerReleaseCommand(),
		),

		benchCommand(),
		reportCommand(),
		noun("journal", "look into a server's journal", journalHelp,
			journalListCommand(),
			journalShowCommand(),
			journalVerifyCommand(),
			journalDumpCommand(),
			journalDropCommand(),
			journalRemoveCommand(),
			journalMoveCommand(),
		),
		versionCommand(),
		completionCommand(),
		manCommand(),
	}
}

// noun returns a command, such as "volume member", that only groups its subcommands (verbs).
func noun(path, usage, help string, verbs ...*cli.Command) *cli.Command {
	words := strings.Fields(path)
	return &cli.Command{
		Name:        words[len(words)-1],
		Usage:       usage,
		UsageText:   "blockrepl " + path + " COMMAND [options] [arguments]",
		Description: help,
		Subcommands: verbs,
		Action: func(c *cli.Context) error {
			if word := c.Args().First(); word != "" {
				return term.Usagef("%s: no command %q%s; it has: %s", path, word, guess(c.App.Commands, words, word), strings.Join(visibleNames(verbs), ", "))
			}
			return term.Usagef("%s: needs a command: %s; see `blockrepl %[1]s --help`", path, strings.Join(visibleNames(verbs), ", "))
		},
	}
}

// walk calls visit for each command below path, hidden or not, with its own path.
func walk(commands []*cli.Command, path []string, visit func(path []string, c *cli.Command)) {
	for _, c := range commands {
		own := slices.Concat(path, []string{c.Name})
		visit(own, c)
		walk(c.Subcommands, own, visit)
	}
}

// descend follows words down the tree of commands. It returns the deepest command that they name, or nil, and the words
// that lead to that command.
func descend(commands []*cli.Command, words []string) (c *cli.Command, path []string) {
	for _, word := range words {
		next := cmdline.FindCommand(commands, word)
		if next == nil {
			break
		}
		c = next
		commands = next.Subcommands
		path = append(path, word)
	}
	return c, path
}

func visibleNames(commands []*cli.Command) (names []string) {
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}
