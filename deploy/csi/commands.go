package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: an operator, usually through `kubectl exec`. Does: runs restore.go, activate.go or adopt.go, and prints
// the Kubernetes objects of the volumes. Goes to: `kubectl apply`, which is why nothing else may be printed to
// standard output.

const commandsUsage = `These commands bring claims back from the archive, or give a claim to a volume that has none.
They print PersistentVolumes, claims and namespaces, for:
kubectl apply --server-side --field-manager blockrepl -f -

USAGE:
   blockrepl-csi restore --all [PATTERN ...] [options]
   blockrepl-csi restore NAMESPACE/NEW [--source NAMESPACE/CLAIM[@SNAPSHOT]] [--at TIME] [options]
   blockrepl-csi restore --cancel [JOB ...]
   blockrepl-csi activate --all [options]
   blockrepl-csi claims [PATTERN ...]
   blockrepl-csi adopt VOLUME NAMESPACE/NEW [options]

restore and activate do what "blockrepl backup restore" and "blockrepl backup activate" do. Then they
print the objects of all volumes that are whole; "restore NAMESPACE/NEW" prints only that claim, which
gets a volume of its own. Its --source may also be an archived volume's name or id.
claims changes nothing. It prints all volumes' objects, or those whose volume or claim matches.
adopt prints the objects for a volume that you have imported or created, and sets its label.

A restore is a job of the servers, and continues if this command or its pod ends. Repeat the command
to wait for the job and get the objects. --cancel stops the named jobs, or all.

OPTIONS:
   --admin ADDR,...     the server (default: BLOCKREPL_CSI_ADMIN, or the one on this host)
   --dry-run            say what would be done, and print no objects
   --json               print the report as JSON, on the standard error
   --timeout TIME       stop waiting after TIME (default: 7d)
   --server ID          have this server do it
   restore:  --at TIME|SNAPSHOT  --archive URL  --key FILE  --cluster NAME  --accept-loss  --ignore-space
             --volumes-only  --no-majority, and the options of a volume, such as --copies;
             see blockrepl backup restore --help
             --project NAME            put the volume of NAMESPACE/NEW into this project
   activate: --ignore-archive  --accept-loss; see blockrepl backup activate --help
   adopt:    --block                   pods get a block device (default: the ext4 or XFS on it)
             --access-mode MODE        (default: ReadWriteOnce)
             --class NAME              the storage class, for expansion (default: blockrepl)
             --reclaim-policy Delete   delete the volume with its claim (default: Retain)

EXAMPLES:
   blockrepl-csi restore --all
   blockrepl-csi restore shop/db-before --source shop/db --at -1h
   blockrepl-csi claims 'shop/*'
   blockrepl-csi adopt vm1 shop/vm1 --block

EXIT STATUS:
   0 done   1 an error, or a volume lacks its objects   2 wrong usage   3 refused
   5 a split brain   6 the server has stopped answering
`

var commands = map[string]func(*command, context.Context) error{
	"restore": (*command).restore, "activate": (*command).activate, "claims": (*command).claims, "adopt": (*command).adopt,
}

var errUsage = errors.New("wrong usage")

// command is one run of an operator's command: restore, activate, claims or adopt.
type command struct {
	cluster
	*commandFlags
	out, remarks io.Writer
	archiveErr   error // why readNotes could not read the archive
}

// runCommand runs one of commands, and returns the exit status.
func runCommand(ctx context.Context, name string, args []string, out, remarks io.Writer) int {
	if slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		fmt.Fprint(out, commandsUsage)
		return 0
	}
	flags, err := parseCommand(name, args)
	c := &command{commandFlags: flags, out: out, remarks: remarks}
	if err == nil {
		err = c.connect(ctx, cmp.Or(flags.addresses, os.Getenv("BLOCKREPL_CSI_ADMIN"), adminDefault))
	}
	if err == nil {
		defer c.admin.Close()
		err = commands[name](c, ctx)
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(remarks, "blockrepl-csi:", strings.ReplaceAll(err.Error(), "\n", "\nblockrepl-csi: "))
	return exitStatus(err)
}

// serversError marks an error with which the servers failed a restore or an activation. exitStatus gives it the exit
// status that the blockrepl command would.
type serversError struct{ error }

func (e serversError) Unwrap() error { return e.error }

// fromServers returns err as a serversError, or nil.
func fromServers(err error) error {
	if err == nil {
		return nil
	}
	return serversError{err}
}

func exitStatus(err error) int {
	failure, ok := errors.AsType[serversError](err)
	switch {
	case errors.Is(err, errUsage):
		return 2
	case !ok:
		return 1
	}
	if e, silent := errors.AsType[*client.NoAnswerError](failure); silent && !errors.Is(e, context.Canceled) {
		return 6
	}
	if e, answered := errors.AsType[*client.CommandError](failure); answered {
		return cmp.Or(map[string]int{client.CodeBadRequest: 2, client.CodeRefused: 3, client.CodeSplitBrain: 5}[e.Code], 1)
	}
	return 1
}

// connect chooses the first of the addresses that answers.
func (c *command) connect(ctx context.Context, list string) error {
	addrs, err := parseAddrs(list)
	if err != nil {
		return fmt.Errorf("%w: --admin: %w", errUsage, err)
	}
	for _, addr := range addrs {
		c.admin = client.New(addr)
		silent := c.ping(ctx)
		if silent == nil {
			c.admin.Server = c.server
			return nil
		}
		err = cmp.Or(err, silent)
	}
	return err
}

// text returns the writer for the human-readable report: standard error, or io.Discard with --json.
func (c *command) text() io.Writer {
	if c.json {
		return io.Discard
	}
	return c.remarks
}

// printJSON prints a report if --json is set.
func (c *command) printJSON(report any) error {
	if !c.json {
		return nil
	}
	return term.PrintJSON(c.remarks, report)
}

// printAfter prints the Kubernetes objects of the volumes after a restore or an activation that has ended with err. It
// prints them even if some volumes have failed, so that the others can be used.
func (c *command) printAfter(ctx context.Context, err error) error {
	if c.dryRun || ctx.Err() != nil || err != nil && exitStatus(err) == 2 {
		return err
	}
	return errors.Join(err, c.print(ctx))
}

func (c *command) claims(ctx context.Context) error { return c.print(ctx, c.args...) }

// readNotes returns the cluster's state and, by volume uuid, the encoded record of each volume's Kubernetes claim (its
// note).
func (c *command) readNotes(ctx context.Context) (*clusterState, map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	s, err := c.admin.ClusterStatus(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	list, err := c.admin.Volumes(ctx)
	if err != nil {
		return nil, nil, err
	}
	notes := map[string]string{}
	for _, v := range list.Volumes {
		notes[v.UUID] = v.Claim
	}
	state := &clusterState{ClusterStatus: s}
	archived := sync.OnceValue(func() []client.ArchiveVolume {
		var list client.ArchiveList
		list, c.archiveErr = c.admin.Archives(ctx, c.archive, "") // there may be no archive; chooseClaims reports the records that stay unknown
		return list.Volumes
	})
	addArchivedNotes(state, notes, archived, func(name string) string {
		// After an error the record stays unknown, which chooseClaims reports.
		found, _ := c.admin.ResolveBackup(ctx, client.ResolveBackupRequest{ArchivePlace: c.archive, Name: name})
		return found.UUID
	})
	return state, notes, nil
}

// addArchivedNotes adds claim records from the archive to notes, for the volumes that cannot report their own because
// they are unreachable or still being restored. resolve returns the uuid of the archived volume with a given name, or
// "".
func addArchivedNotes(s *clusterState, notes map[string]string, archived func() []client.ArchiveVolume, resolve func(name string) string) {
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if notes[v.UUID] != "" || v.State != client.StateUnreachable && claimable(v) {
			continue
		}
		r, _ := archivedRecord(archived(), v.UUID)
		if r == nil && slices.ContainsFunc(archived(), func(a client.ArchiveVolume) bool { return a.Volume == finalName(v) }) {
			r, _ = archivedRecord(archived(), resolve(finalName(v)))
		}
		if r != nil {
			notes[v.UUID] = r.String()
		}
	}
}

// print prints the Kubernetes objects of the volumes that the patterns select, or of all volumes if there is no
// pattern.
func (c *command) print(ctx context.Context, patterns ...string) error {
	s, notes, err := c.readNotes(ctx)
	if err != nil {
		return err
	}
	chosen, remarks, err := chooseClaims(s, notes, patterns)
	for _, x := range chosen {
		remarks = append(remarks, x.needs()...)
	}
	for _, remark := range remarks {
		fmt.Fprintln(c.remarks, remark)
	}
	return errors.Join(err, printObjects(c.out, s.Cluster, chosen))
}
