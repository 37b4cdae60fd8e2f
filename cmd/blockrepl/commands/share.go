package commands

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/urfave/cli/v2"
)

const shareHelp = `A share exports a volume by NFS, iSCSI or NVMe/TCP, with the Linux kernel's own servers. One host
at a time, the share's gateway, attaches the volume and answers at the share's address. If that
host fails, another gateway takes over the volume and the address. A volume has at most one
share, which has the volume's name. See docs/shares/shares.md.

EXAMPLES:
   blockrepl share create files --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24
   blockrepl share list
   blockrepl share move files b
   blockrepl share remove files
` + volumeExits

const shareSecretHelp = `A secret is read only from a file, and no command shows it again. The file of --chap-file has the
line "USER SECRET" or "USER:SECRET". A secret has 12 to 254 characters; Windows accepts 12 to 16.
The file of --dhchap-file has a key from "nvme gen-dhchap-key". With a second such line,
the target proves itself to its clients too.`

const shareRuleHelp = `A rule for NFS is NETWORK=ro or NETWORK=rw. Append +any-port for clients behind NAT, and
+user=UID:GID to treat all their users as one. Only the rule with the smallest network around a
client applies. --look-up-groups is for users with more than 16 groups.`

// shareTimeout is the default of --timeout for the commands that wait for a gateway. It exceeds the servers' own waits.
const shareTimeout = 4 * time.Minute

func init() {
	register("share", 10, shareCreateCommand)
	register("share", 40, shareSetCommand)
	register("share", 50, shareMoveCommand)
	register("share", 60, shareRemoveCommand)
}

func shareCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "export a volume by NFS, iSCSI or NVMe/TCP",
		UsageText: "blockrepl share create VOLUME --nfs|--iscsi|--nvme --address ADDRESS/BITS [options]",
		Description: `Waits until a gateway serves the share, and prints what a Linux client types. If no gateway
serves it within a minute, the share is removed again. The address must be free, and on a network
of the gateways. Only the clients that --allow or --initiator names may use the share.

VOLUME must have no client. For NFS it must begin with an ext4 or XFS file system, or be all
zeroes; the gateway then formats it.

` + shareRuleHelp + `

` + shareSecretHelp + `

--serial and --target give the share the identity of an earlier one, so that the clients of that
share recognize their disk or their files. Never let a client reach two shares with one serial.
An earlier share's serial or target always needs --clients-stopped: first unmount and log out on
all its clients, because a client that continues with its cache can corrupt the data.

EXAMPLES:
   blockrepl share create files --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24
   blockrepl share create vm1 --iscsi --address 10.0.0.201/24 --chap-file /root/vm1.chap \
      --initiator iqn.2026-01.com.example:host1
   blockrepl share create db --nvme --address 10.0.0.202/24 \
      --initiator nqn.2026-01.com.example:db1
` + volumeExits,
		Flags: withTimeout(adminFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "nfs", Usage: "export the volume's file system by NFS 4.1 and 4.2"},
			&cli.BoolFlag{Name: "iscsi", Usage: "export the volume as a disk by iSCSI"},
			&cli.BoolFlag{Name: "nvme", Usage: "export the volume as a disk by NVMe/TCP"},
			&cli.StringFlag{Name: "address", Usage: "the share's own `ADDRESS/BITS`, such as 10.0.0.200/24"},
			&cli.IntFlag{Name: "port", Hidden: true, Usage: "NFS in Kubernetes: listen at port `N` in place of an address"},
			&cli.StringFlag{Name: "file-system", Usage: "NFS: format an empty volume as `TYPE`, ext4 or xfs (default: ext4)"},
			&cli.IntFlag{Name: "block-size", DefaultText: "512", Usage: "iSCSI and NVMe: the disk's blocks have `BYTES`, 512 or 4096"},
			&cli.StringFlag{Name: "serial", Usage: "take the `SERIAL` of an earlier share, and so its WWN or its file handles"},
			&cli.StringFlag{Name: "target", Usage: "iSCSI and NVMe: clients log in to the target with this `NAME`"},
			clientsStoppedFlag(),
			&cli.BoolFlag{Name: "no-wait", Usage: "return without waiting for the result"},
		}, shareAccessFlags()...)...), shareTimeout),
		Action: adminAction(oneVolume, shareCreate),
	}
}

func shareSetCommand() *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change who may use a share, or its secret",
		UsageText: "blockrepl share set VOLUME [--allow NETWORKS] [--initiator NAMES] [options]",
		Description: `Changes what is given, and leaves the rest. --allow and --initiator replace the whole list, so
name the clients that are to stay too. Returns when the gateway has applied the change.

A change that no gateway could start is refused. A session keeps its old secret, so the next
takeover would lock it out. After a change of the secret, log out and in again on each client at
once. The command names those clients, also with --dry-run.

All NVMe shares of one client need the same key. While they differ, the command stores the
change, names the shares that still need the key, and fails.

To change a share's address or kind, remove the share and create it again.

` + shareRuleHelp + `
--rule replaces all rules.

` + shareSecretHelp + `

EXAMPLES:
   blockrepl share set files --rule 10.0.0.0/24=ro,10.0.0.17=rw+user=1000:100
   blockrepl share set files --allow 10.0.0.0/24,10.0.1.17
   blockrepl share set files --root-squash=false
   blockrepl share set vm1 --chap-file /root/vm1.chap
` + volumeExits,
		Flags: adminFlags(append(shareAccessFlags(),
			&cli.BoolFlag{Name: "no-rules", Usage: "NFS: remove all rules"},
			&cli.BoolFlag{Name: "no-secret", Usage: "iSCSI and NVMe: remove the secret"})...),
		Action: adminAction(oneVolume, shareSet),
	}
}

func shareMoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "move",
		Usage:     "hand a share to another gateway",
		UsageText: "blockrepl share move VOLUME [GATEWAY]",
		Description: `Without GATEWAY, the cluster chooses one. Returns when the new gateway serves the share. Clients
pause meanwhile. Maintenance of a server, and a stop of its gateway, move the shares too.

EXAMPLES:
   blockrepl share move files
   blockrepl share move files b --dry-run
` + volumeExits,
		Flags:  withTimeout(adminFlags(dryRunFlag()), shareTimeout),
		Action: adminAction(arguments{1, 2, "VOLUME, and at most one GATEWAY"}, shareMove),
	}
}

func shareRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "remove a share, but not its volume",
		UsageText: "blockrepl share remove VOLUME [--disconnect]",
		Description: `Refused while clients are connected to the share, or may be waiting for it after a takeover or
an outage. Returns when the gateway has let go of the volume, which keeps its data.
Prints the command that creates the same share again.

For a restored volume, it forgets the dormant share that "blockrepl share list" shows. The
printed command then gives an NFS share a new serial.

EXAMPLES:
   blockrepl share remove files
` + volumeExits,
		Flags:  withTimeout(adminFlags(disconnectFlag(), noMajorityFlag(), dryRunFlag()), shareTimeout),
		Action: adminAction(oneVolume, shareRemove),
	}
}

func shareCreate(c *cli.Context, a *client.Client) error {
	q, err := createShareRequest(c)
	if err == nil {
		spec := sharespec.Normalize(q.ShareSpec)
		err = cmp.Or(sharespec.Check(&spec), sharespec.CheckSecret(q.Kind, q.Secret))
	}
	if err != nil {
		return term.Usagef("share create: %w", err)
	}
	return command(c, a.CreateShare, c.Args().First(), q, func(w io.Writer, r *client.ShareReport) {
		switch {
		case r.Already:
			fmt.Fprintf(w, "share %s exists already: %s\n", r.Volume, shareFact(&r.ShareStatus))
		case q.DryRun:
			fmt.Fprintf(w, "share %s would be created: %s; these gateways could serve it: %s\n", r.Volume, sharetext.Summary(&r.Share), someOf(r.Able()))
		default:
			fmt.Fprintf(w, "share %s is created: %s\n", r.Volume, shareFact(&r.ShareStatus))
		}
		warn(w, r.Warnings...)
		if r.State == client.ShareServed {
			warn(w, shareTroubleText(&r.ShareStatus))
		}
		if !q.DryRun {
			printClientCommands(w, &r.Share)
		}
	})
}

func shareSet(c *cli.Context, a *client.Client) error {
	q, err := setShareRequest(c)
	if err != nil {
		return term.Usagef("share set: %w", err)
	}
	return command(c, a.SetShare, c.Args().First(), q, func(w io.Writer, r *client.ShareReport) {
		verb := would(c, "is changed", "would be changed")
		if r.Already {
			verb = "is unchanged"
		}
		fmt.Fprintf(w, "share %s %s; it admits %s\n", r.Volume, verb, admittedText(&r.Share))
		warn(w, r.Warnings...)
	})
}

func shareMove(c *cli.Context, a *client.Client) error {
	q := client.MoveShareRequest{To: c.Args().Get(1), DryRun: c.Bool("dry-run")}
	return command(c, a.MoveShare, c.Args().First(), q, func(w io.Writer, r *client.ShareReport) {
		if r.Already {
			fmt.Fprintf(w, "gateway %s serves share %s already\n", r.Gateway, r.Volume)
		} else {
			fmt.Fprintf(w, "share %s %s to gateway %s\n", r.Volume, would(c, "has moved", "would move"), r.Gateway)
		}
	})
}

func shareRemove(c *cli.Context, a *client.Client) error {
	q := client.RemoveShareRequest{Disconnect: c.Bool("disconnect"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	return command(c, a.DeleteShare, c.Args().First(), q, func(w io.Writer, r *client.ShareReport) {
		fmt.Fprintf(w, "share %s (%s) %s removed; the volume keeps its data\n", r.Volume, sharetext.Summary(&r.Share), would(c, "is", "would be"))
		if !q.DryRun && !sharespec.IsForNodes(&r.Share) { // the CSI driver creates such a share by itself
			fmt.Fprintln(w, sharetext.Removed(&r.ShareStatus).Text)
		}
	})
}
