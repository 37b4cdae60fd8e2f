package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/urfave/cli/v2"
)

// shareRowsMax bounds the shares that `status` lists without --all.
const shareRowsMax = 10

func init() {
	register("share", 20, shareListCommand)
	register("share", 30, shareShowCommand)
}

func shareListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the shares, and which gateway serves each",
		UsageText: "blockrepl share list [--json]",
		Description: `A share is served, moving, unserved or stopped. A dormant share is the one that a
restored volume or a standby had where it came from, or that a superseded volume had. Nobody
serves it until you create it here.
"blockrepl status" ends with 4 while a share is unserved.

EXAMPLES:
   blockrepl share list
   blockrepl share list --json | jq -r '.shares[] | .volume + " " + .gateway'

EXIT STATUS:
   0 done   1 an error   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: queryAction(noArguments, shareList),
	}
}

func shareShowCommand() *cli.Command {
	return &cli.Command{
		Name:      "show",
		Usage:     "show a share, its gateways, and what a client types",
		UsageText: "blockrepl share show VOLUME [--json]",
		Description: `Prints who may use the share, who is connected, and why a gateway cannot serve it. It never
prints the secret.

EXAMPLES:
   blockrepl share show files

EXIT STATUS:
   0 shown   1 an error, or no such share   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: queryAction(oneVolume, shareShow),
	}
}

func shareList(ctx context.Context, c *cli.Context, a *client.Client) error {
	list, err := a.Shares(ctx)
	if err != nil {
		return err
	}
	return output(c, list, func(w io.Writer) {
		if len(list.Shares)+len(list.Dormant) == 0 {
			fmt.Fprintln(w, "no shares; to make one, see: blockrepl share create --help")
		}
		p := &page{width: term.Width(w), colour: term.UseColour(w)}
		term.PrintLines(w, slices.Concat(p.shareTable(list.Shares), p.shareNotes(list.Shares)))
		for i := range list.Dormant {
			fmt.Fprintf(w, "%s: %s\n", list.Dormant[i].Volume, sharetext.Dormant(&list.Dormant[i]).Text)
		}
		warn(w, list.Incomplete)
	})
}

func shareShow(ctx context.Context, c *cli.Context, a *client.Client) error {
	s, err := a.Share(ctx, c.Args().First())
	if err != nil {
		return err
	}
	return output(c, s, func(w io.Writer) {
		printShare(w, &s)
		warn(w, s.Incomplete)
	})
}

func printShare(w io.Writer, s *client.ShareStatus) {
	var clients []string
	for _, address := range s.Clients {
		clients = append(clients, address.String())
	}
	facts := [][2]string{{"share", s.Volume}, {"kind", sharetext.Kind(s.Kind)}, {"address", sharetext.Place(&s.ShareSpec)}, {"target", s.Target}, {"serial", s.Serial},
		{"admits", admittedText(&s.Share)}}
	if s.Address.IsValid() {
		facts[2][1] = s.Address.String()
	}
	if s.Kind != client.ShareNFS {
		facts = append(facts, [2]string{"block size", strconv.Itoa(cmp.Or(s.BlockSize, 512))})
	} else {
		facts = append(facts, [2]string{"lease", fmt.Sprintf("%.0fs", s.Lease().Seconds())})
	}
	facts = append(facts, [][2]string{{"state", string(s.State)}, {"reason", s.Reason}, {"used", concern.ShareSpaceText(s.Space)}}...)
	if s.Gateway != "" {
		facts = append(facts, [2]string{"gateway", s.Gateway + ", since " + client.FormatTime(s.Since)})
	}
	printFacts(w, append(facts, [2]string{"clients", term.OrNone(strings.Join(clients, " "))}))
	t := term.NewTable(w)
	t.Row("GATEWAY", "SERVER", "STATE")
	for _, g := range s.Gateways {
		state := "ready"
		if g.Obstacle != "" {
			state = "cannot serve: " + g.Obstacle
		} else if g.Name == s.Gateway {
			state = "holds the volume"
		}
		t.Row(g.Name, g.Server, state)
	}
	if len(s.Gateways) == 0 {
		fmt.Fprintln(w, "no gateway has reported on the share lately")
	} else {
		t.Flush()
	}
	for _, f := range concern.OfShare(s) {
		if f.Text != s.Reason {
			warn(w, f.Text)
		}
	}
	printClientCommands(w, &s.Share)
}

func printClientCommands(w io.Writer, s *client.Share) {
	list := sharetext.ClientCommands(s)
	if len(list) > 0 {
		fmt.Fprintln(w, "\non a Linux client, as root:")
	}
	for _, line := range list {
		fmt.Fprintln(w, "  "+line)
	}
}

// admittedText says who may use a share.
func admittedText(s *client.Share) string {
	text := cmp.Or(strings.Join(sharetext.Admitted(&s.ShareSpec), ", "), "nobody")
	if len(s.Rules) > 0 {
		text += "; with the rules " + strings.Join(s.Rules, ", ")
	}
	if s.LookUpGroups {
		text += "; the gateway looks up the users' groups"
	}
	switch {
	case s.RootSquash:
		return text + "; root is treated as nobody"
	case s.Authenticated:
		return text + "; with a secret"
	case s.Kind != client.ShareNFS:
		return text + "; without a secret"
	}
	return text
}

// shareFact describes a share in one line, such as "NFS at 10.0.0.200, served by gateway a".
func shareFact(s *client.ShareStatus) string {
	text := sharetext.Summary(&s.Share) + ", " + string(s.State)
	if s.State == client.ShareServed {
		return text + " by gateway " + s.Gateway
	}
	return strings.TrimSuffix(text+": "+s.Reason, ": ")
}

func shareTroubleText(s *client.ShareStatus) string {
	if found := concern.OfShare(s); found.Reason() != "" {
		return found.Reason() + "; " + found.Next().Text
	}
	return ""
}

func (p *page) shareTable(list []client.ShareStatus) []string {
	if len(list) == 0 {
		return nil
	}
	colours := map[client.ShareState]string{client.ShareServed: term.Green, client.ShareMoving: term.Yellow, client.ShareStopped: term.Yellow, client.ShareUnserved: term.Red}
	t := term.NewTable(nil)
	t.Row("SHARE", "STATE", "KIND", "ADDRESS", "GATEWAY", "CLIENTS", "USED")
	for i := range list {
		s := &list[i]
		used := "-"
		if s.Space != nil {
			used = fmt.Sprintf("%d%%", concern.SharePercentUsed(s.Space))
		}
		t.Row(s.Volume, p.paint(string(s.State), colours[s.State]), sharetext.Kind(s.Kind), sharetext.Place(&s.ShareSpec), cmp.Or(s.Gateway, "none"), strconv.Itoa(len(s.Clients)), used)
	}
	return t.Lines()
}

// shareNotes renders why shares are not served, and which cannot fail over.
func (p *page) shareNotes(list []client.ShareStatus) (lines []string) {
	notes := concern.OfShares(list)
	for _, n := range notes[:min(len(notes), notesMax)] {
		if n.Kind == finding.UnservedShare || n.Kind == finding.ContestedShare || n.Kind == finding.FullShare {
			lines = append(lines, p.note("  ! ", someOf(n.Subject.Names)+": "+n.Text, term.Red)...)
		} else {
			lines = append(lines, p.note("    ", "hint for "+someOf(n.Subject.Names)+": "+n.Text, "")...)
		}
		lines = append(lines, p.note("    next: ", n.Next.Text, term.Bold)...)
	}
	if len(notes) > notesMax {
		lines = append(lines, fmt.Sprintf("    and %d more like these", len(notes)-notesMax))
	}
	return lines
}

// shareLines returns the section of the status about the shares. Of many shares, it lists only those that are not served.
func (s *statusResponse) shareLines(p *page) (lines []string) {
	shown := s.Shares
	if len(shown) > shareRowsMax && !s.all {
		shown = slices.DeleteFunc(slices.Clone(shown), func(share client.ShareStatus) bool { return share.State == client.ShareServed })
		shown = shown[:min(len(shown), shareRowsMax)]
	}
	lines = p.shareTable(shown)
	if len(shown) < len(s.Shares) {
		lines = append(lines, term.Count(uint64(len(s.Shares)), "share")+" in all; to list them: "+finding.Run("share list").Text)
	}
	lines = append(lines, p.shareNotes(s.Shares)...)
	var dormant []string
	for _, share := range s.DormantShares {
		if v := s.ClusterVolume(share.Volume); v != nil && v.Standby == nil { // a standby cannot have a share yet
			dormant = append(dormant, share.Volume)
		}
	}
	if len(dormant) > 0 {
		lines = append(lines, p.note("", "hint for "+someOf(dormant)+": the volume has a dormant share, which is not served here; see: "+finding.Run("share list").Text, "")...)
	}
	return lines
}
