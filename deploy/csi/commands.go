package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: an operator, usually through `kubectl exec`. Does: has `blockrepl backup` restore or activate volumes, and
// prints their objects. Goes to: `kubectl apply`, so that nothing else may reach the standard output.

const commandsUsage = `These commands bring claims back from the archive. They print PersistentVolumes, claims and
namespaces, for: kubectl apply --server-side --field-manager blockrepl -f -

USAGE:
   blockrepl-csi restore --all [PATTERN ...] [options]
   blockrepl-csi restore NAMESPACE/NEW [--source NAMESPACE/CLAIM[@SNAPSHOT]] [--at TIME] [options]
   blockrepl-csi activate --all [options]
   blockrepl-csi claims [PATTERN ...]

restore and activate run "blockrepl backup restore" and "blockrepl backup activate", and take their
options. Then they print the objects of all volumes that are whole; "restore NAMESPACE/NEW" prints only
that claim, which gets a volume of its own. Its --source may also be an archived volume's name or id.
claims changes nothing. It prints all volumes' objects, or those whose volume or claim matches.
After an interruption, repeat the command. --admin and BLOCKREPL_CSI_ADMIN name the server.

EXAMPLES:
   blockrepl-csi restore --all
   blockrepl-csi restore shop/db-before --source shop/db --at -1h
   blockrepl-csi claims 'shop/*'

EXIT STATUS:
   0 done   1 an error, or a volume lacks its objects   2 wrong usage; otherwise that of blockrepl
`

var commands = map[string]func(*command, context.Context) error{
	"restore": (*command).restore, "activate": (*command).activate, "claims": (*command).claims,
}

var errUsage = errors.New("wrong usage")

// command is one run of a command.
type command struct {
	cluster
	addr         client.Addr
	args         []string // without its name and --admin
	out, remarks io.Writer
	archiveErr   error // why readNotes could not read the archive
}

// runCommand runs one of commands, and returns the exit status.
func runCommand(ctx context.Context, name string, args []string, out, remarks io.Writer) int {
	if slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		fmt.Fprint(out, commandsUsage)
		return 0
	}
	admin, args := cutFlag(args, "admin")
	c := &command{args: args, out: out, remarks: remarks}
	err := c.connect(ctx, cmp.Or(admin, os.Getenv("BLOCKREPL_CSI_ADMIN"), adminDefault))
	if err == nil {
		defer c.admin.Close()
		err = commands[name](c, ctx)
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(remarks, "blockrepl-csi:", strings.ReplaceAll(err.Error(), "\n", "\nblockrepl-csi: "))
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return max(1, exit.ExitCode())
	} else if errors.Is(err, errUsage) {
		return 2
	}
	return 1
}

// cutFlag returns the value of a flag, and the other arguments. The rest are for blockrepl to judge.
func cutFlag(args []string, name string) (value string, rest []string) {
	for i := 0; i < len(args); i++ {
		if text, ok := strings.CutPrefix(args[i], "--"+name+"="); ok {
			value = text
		} else if args[i] == "--"+name && i+1 < len(args) {
			i++
			value = args[i]
		} else {
			rest = append(rest, args[i])
		}
	}
	return value, rest
}

// connect chooses the first of the addresses that answers, so that blockrepl can be given the same.
func (c *command) connect(ctx context.Context, list string) error {
	addrs, err := parseAddrs(list)
	if err != nil {
		return fmt.Errorf("%w: --admin: %w", errUsage, err)
	}
	for _, addr := range addrs {
		c.addr, c.admin = addr, client.New(addr)
		silent := c.ping(ctx)
		if silent == nil {
			return nil
		}
		err = cmp.Or(err, silent)
	}
	return err
}

// backup runs `blockrepl backup` with a verb.
func (c *command) backup(ctx context.Context, verb string, args ...string) error {
	cmd := exec.CommandContext(ctx, "blockrepl", append([]string{"backup", verb, "--admin", string(c.addr)}, args...)...)
	cmd.Stdout, cmd.Stderr = c.remarks, c.remarks
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, stopWait
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("blockrepl backup %s: %w", verb, err)
	}
	return nil
}

func (c *command) dryRun() bool {
	return slices.ContainsFunc(c.args, func(arg string) bool { return arg == "--dry-run" || arg == "--dry-run=true" })
}

func (c *command) activate(ctx context.Context) error { return c.bringBack(ctx, "activate") }

func (c *command) restore(ctx context.Context) error {
	if slices.Contains(c.args, "--all") {
		return c.bringBack(ctx, "restore")
	}
	return c.restoreOne(ctx)
}

// bringBack prints the objects also if some volumes have failed, so that the others can be used.
func (c *command) bringBack(ctx context.Context, verb string) error {
	err := c.backup(ctx, verb, c.args...)
	if exit, ran := errors.AsType[*exec.ExitError](err); c.dryRun() || ctx.Err() != nil || err != nil && (!ran || exit.ExitCode() == 2) {
		return err
	}
	return errors.Join(err, c.print(ctx))
}

func (c *command) claims(ctx context.Context) error {
	if i := slices.IndexFunc(c.args, func(arg string) bool { return strings.HasPrefix(arg, "-") }); i >= 0 {
		return fmt.Errorf("%w: claims has no option %s; see blockrepl-csi claims --help", errUsage, c.args[i])
	}
	return c.print(ctx, c.args...)
}

// readNotes returns the cluster's state, and the volumes' records by uuid.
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
	addArchivedNotes(state, notes, sync.OnceValue(func() []client.ArchiveVolume {
		var list client.ArchiveList
		list, c.archiveErr = c.admin.Archives(ctx, c.archive(), "") // there may be none; chooseClaims reports what stays unknown
		return list.Volumes
	}))
	return state, notes, nil
}

// addArchivedNotes adds the records of volumes that cannot show theirs: they are unreachable, or are still being restored.
func addArchivedNotes(s *clusterState, notes map[string]string, archived func() []client.ArchiveVolume) {
	for i := range s.ClusterVolumes {
		if v := &s.ClusterVolumes[i]; notes[v.UUID] == "" && (v.State == client.StateUnreachable || !claimable(v)) {
			if _, r, _ := chooseSource(archived(), wholeName(v)); r != nil {
				notes[v.UUID] = r.String()
			}
		}
	}
}

// archive returns the archive that the arguments name, which is empty for the servers' own.
func (c *command) archive() client.ArchivePlace {
	return client.ArchivePlace{URL: flagValue(c.args, "archive", "from"), Key: flagValue(c.args, "key")}
}

// print prints the objects of the volumes that the patterns select, or of all.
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

// claimPattern matches NAMESPACE/NAME as Kubernetes allows them.
var claimPattern = regexp.MustCompile(`^([a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?)/([a-z0-9](?:[-.a-z0-9]{0,251}[a-z0-9])?)$`)

// restoreOne makes a new volume and claim from a backup. The volume's name follows from the request, so that a repeated
// command finds its volume, and one for another moment changes none that is in use.
func (c *command) restoreOne(ctx context.Context) error {
	source, rest := cutFlag(c.args, "source")
	if len(rest) == 0 || !claimPattern.MatchString(rest[0]) {
		return fmt.Errorf("%w: restore needs --all, or first the new claim as NAMESPACE/NAME; see blockrepl-csi restore --help", errUsage)
	}
	claim, rest := rest[0], rest[1:]
	source = cmp.Or(source, claim)
	pv := "restored-" + digest(claim+" "+source+" "+flagValue(rest, "at", "to"), digestLength)
	name := volumeName(pv)
	switch holders, err := c.holdersOf(ctx, claim, name+client.PartialSuffix); {
	case err != nil:
		return err
	case slices.Contains(holders, name): // a pod may use it by now
		return c.print(ctx, name)
	case len(holders) > 0 && strings.HasSuffix(holders[0], client.PartialSuffix):
		return fmt.Errorf("claim %s is being restored into the volume %s; finish that restore, or remove the volume", claim, holders[0])
	case len(holders) == 0 && c.archiveErr != nil: // an unreachable volume may hold the claim
		return c.archiveErr
	case len(holders) > 0:
		return fmt.Errorf("claim %s has the volume %s; restore to a claim with another name, or print this one: blockrepl-csi claims %[2]s", claim, holders[0])
	}
	list, err := c.admin.Archives(ctx, c.archive(), "")
	if err != nil {
		return err
	}
	source, snapshot, named := strings.Cut(source, "@")
	unfinished := func(v client.ArchiveVolume) bool { // of an earlier run
		_, err := parseRecord(v.Claim, v.Volume)
		return v.Volume == name && err != nil
	}
	from, r, err := chooseSource(slices.DeleteFunc(list.Volumes, unfinished), source)
	if err != nil {
		return err
	}
	if r.Cut {
		return fmt.Errorf("%s: %w; use `blockrepl backup restore`, and write its objects as in existing.yaml", source, errCut)
	}
	if named {
		from += "@" + snapshot
	}
	r.PV, r.Volume, r.Released, r.Ephemeral, r.Request = pv, "", false, false, ""
	r.Namespace, r.Claim, _ = strings.Cut(claim, "/")
	own := claimLabel(map[string]string{claimNamespaceKey: r.Namespace, claimNameKey: r.Claim})
	if given, _ := cutFlag(rest, "label"); given == "" {
		rest = append(rest, "--label", own)
	}
	if err := c.backup(ctx, "restore", append([]string{name, "--source", from}, rest...)...); err != nil || c.dryRun() {
		return err
	}
	if err := c.setSoon(ctx, "", name, client.SetRequest{Claim: new(r.fitted().String())}); err != nil {
		return fmt.Errorf("volume %s is restored, but has no record of its claim; repeat the command: %w", name, err)
	}
	return c.print(ctx, name)
}

// holdersOf returns the volumes, except one, that are recorded as bound to a claim.
func (c *command) holdersOf(ctx context.Context, claim, except string) (names []string, _ error) {
	s, notes, err := c.readNotes(ctx)
	if err != nil {
		return nil, err
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if r, _ := parseRecord(notes[v.UUID], wholeName(v)); r != nil && r.bound() && r.claimName() == claim && v.Name != except {
			names = append(names, v.Name)
		}
	}
	return names, nil
}

// flagValue returns the value of a flag with several spellings, or "".
func flagValue(args []string, names ...string) string {
	for _, name := range names {
		if value, _ := cutFlag(args, name); value != "" {
			return value
		}
	}
	return ""
}

// chooseSource returns the uuid and the record of the archived volume that has a claim, a name or an id. Volumes that were
// replaced, removed or released count only if there is no other.
func chooseSource(list []client.ArchiveVolume, source string) (string, *record, error) {
	var found []*client.ArchiveVolume
	best := 0
	for i := range list {
		v := &list[i]
		r, _ := parseRecord(v.Claim, v.Volume) // reported below
		byClaim := r != nil && r.claimName() == source || r == nil && v.Label == source
		rank := 3
		switch {
		case !byClaim && v.Volume != source && (len(source) < membersLength || !strings.HasPrefix(v.UUID, source)):
			continue
		case v.ReplacedBy != "":
			rank = 1
		case !v.Removed.IsZero() || r != nil && r.Released:
			rank = 2
		}
		if rank > best {
			best, found = rank, nil
		}
		if rank == best {
			found = append(found, v)
		}
	}
	switch {
	case len(found) == 0:
		return "", nil, fmt.Errorf("the archive has no claim or volume %q; see `blockrepl backup list`", source)
	case len(found) > 1:
		return "", nil, fmt.Errorf("%d volumes of the archive match %s, such as %s and %s; give --source the id of one from `blockrepl backup list`", len(found), source, found[0].UUID, found[1].UUID)
	}
	r, err := parseRecord(found[0].Claim, found[0].Volume)
	if err != nil {
		return "", nil, fmt.Errorf("volume %s in the archive: %w; use `blockrepl backup restore`, and write its objects as in existing.yaml", found[0].Volume, err)
	}
	return found[0].UUID, r, nil
}
