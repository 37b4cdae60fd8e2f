package commands

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"github.com/urfave/cli/v2"
)

const journalExits = `

EXIT STATUS:
   0 done   1 an error   2 wrong usage   4 damage was found   6 the server does not answer`

var recordRange = arguments{1, 3, "VOLUME [FROM [TO]]"}

func quarantineFlag() cli.Flag {
	return &cli.StringFlag{Name: "quarantine", Usage: "the records of the quarantine `NAME` instead of the log's"}
}

func init() {
	register("journal", 10, journalListCommand)
	register("journal", 20, journalShowCommand)
	register("journal", 30, journalVerifyCommand)
	register("journal", 40, journalDumpCommand)
	register("journal", 50, journalDropCommand)
}

func journalListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "volumes, numbers kept, quarantines",
		UsageText: "blockrepl journal list [DATA] [--admin ADDR] [--json]",
		Description: `Prints the first and last record that is kept of each volume, their size, and the
quarantines: diverged records that were set aside. On a stopped server it also names
volumes whose log is damaged as a whole.` + journalExits,
		Flags:  adminFlags(),
		Action: journalAction(noArguments, journalList),
	}
}

func journalShowCommand() *cli.Command {
	return &cli.Command{
		Name:      "show",
		Usage:     "records, down to one",
		UsageText: "blockrepl journal show [DATA] VOLUME [FROM [TO]] [--quarantine NAME] [--payload] [--json]",
		Description: `Prints a line for each record: number, epoch, kind, extent, codec, sizes, time, origin and
sums. Without FROM it prints the last 20, without TO only FROM. --payload adds the payload,
uncompressed, as a hex dump (in JSON: base64).` + journalExits,
		Flags: adminFlags(quarantineFlag(),
			&cli.BoolFlag{Name: "payload", Usage: "print payloads too"}),
		Action: journalAction(recordRange, journalShow),
	}
}

func journalVerifyCommand() *cli.Command {
	return &cli.Command{
		Name:      "verify",
		Usage:     "check every record and the chain of sums",
		UsageText: "blockrepl journal verify [DATA] [VOLUME] [--json]",
		Description: `Reads every record of VOLUME, or of all volumes, quarantines included. It checks the sums of
payloads and headers, and that each record names the one before it. A running server goes
on with its work meanwhile.` + journalExits,
		Flags:  withTimeout(adminFlags(), 24*time.Hour),
		Action: journalAction(arguments{0, 1, "[VOLUME]"}, journalVerify),
	}
}

func journalDumpCommand() *cli.Command {
	return &cli.Command{
		Name:      "dump",
		Usage:     "write records as they are stored",
		UsageText: "blockrepl journal dump [DATA] VOLUME [FROM [TO]] [--quarantine NAME] --output FILE",
		Description: `Writes the encoded records one after the other to FILE ("-" = standard output, but not a
terminal). "go doc ./journal/record" describes the layout. Without FROM it writes all. Use
it to keep a quarantine before you drop it.

EXAMPLES:
   blockrepl journal dump vol0 --quarantine 20261128T144007.204-8 -o lost.records` + journalExits,
		Flags: withTimeout(without(adminFlags(quarantineFlag(),
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "-", Usage: "`FILE` to make; it must not exist"}), "json"), 24*time.Hour),
		Action: journalAction(recordRange, journalDump),
	}
}

func journalDropCommand() *cli.Command {
	return &cli.Command{
		Name:      "drop",
		Usage:     "remove a quarantine for ever",
		UsageText: "blockrepl journal drop VOLUME QUARANTINE [--admin ADDR]",
		Description: `Removes the records that were set aside as QUARANTINE from the running server that is asked,
for ever. They may hold writes that were once acknowledged and are nowhere else. Look first
with "blockrepl journal show --quarantine", and keep them with "blockrepl journal dump".

EXAMPLES:
   blockrepl journal drop vol0 20261128T144007.204-8

EXIT STATUS:
   0 done   1 an error, or no such quarantine   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(dryRunFlag()),
		Action: adminAction(exactly("VOLUME", "QUARANTINE"), journalDrop),
	}
}

// showLast is how many of the newest records `journal show` prints when no range is given.
const showLast = 20

func journalList(c *cli.Context, s journaltool.Source, _ []string) error {
	list, err := s.Infos(c.Context)
	if err != nil {
		return err
	}
	damaged := slices.ContainsFunc(list, func(i client.JournalInfo) bool { return i.Damage != "" })
	return cmp.Or(output(c, list, func(w io.Writer) { printInfos(w, list) }), unhealthyIf(damaged))
}

func journalShow(c *cli.Context, s journaltool.Source, args []string) error {
	q, err := newRecordQuery(c, s, args, showLast)
	if err != nil {
		return err
	}
	p := &recordPrinter{w: c.App.Writer, json: c.Bool("json")}
	return s.Records(c.Context, q, p.print)
}

// newRecordQuery parses VOLUME [FROM [TO]] and the flags. Without FROM it selects the last records of the
// log, or a whole quarantine.
func newRecordQuery(c *cli.Context, s journaltool.Source, args []string, last uint64) (journaltool.Query, error) {
	q := journaltool.Query{Volume: args[0], JournalQuery: client.JournalQuery{Quarantine: c.String("quarantine"), Data: c.Bool("payload")}}
	var n [2]uint64
	for i, arg := range args[1:] {
		var err error
		if n[i], err = strconv.ParseUint(arg, 10, 64); err != nil || n[i] == 0 {
			return q, term.Usagef("journal: %q is not a record's number", arg)
		}
	}
	if len(args) == 2 {
		n[1] = n[0]
	}
	if n[1] < n[0] {
		return q, term.Usagef("journal: the range %d to %d is empty", n[0], n[1])
	}
	q.From = n[0]
	q.To = n[1]
	return journaltool.Resolve(c.Context, s, q, last)
}

func journalVerify(c *cli.Context, s journaltool.Source, args []string) error {
	damaged := false
	err := s.Verify(c.Context, append(args, "")[0], func(r *client.JournalVerify) error {
		damaged = damaged || r.Damaged > 0
		return printVerify(c.App.Writer, c.Bool("json"), r)
	})
	return cmp.Or(err, unhealthyIf(damaged))
}

func journalDump(c *cli.Context, s journaltool.Source, args []string) (err error) {
	q, err := newRecordQuery(c, s, args, math.MaxUint64)
	if err != nil {
		return err
	}
	out, finish, err := dumpOutput(c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, finish()) }()
	return s.Dump(c.Context, q, out)
}

func journalDrop(c *cli.Context, a *client.Client) error {
	request := client.DropRequest{Quarantine: c.Args().Get(1)}
	drop := a.DropQuarantine
	if c.Bool("dry-run") {
		drop = func(ctx context.Context, volume string, q client.DropRequest) (client.DropReport, error) {
			return journaltool.PlanDrop(ctx, a, volume, q)
		}
	}
	return command(c, drop, c.Args().First(), request, func(w io.Writer, r *client.DropReport) {
		fmt.Fprintf(w, "%s: %s the quarantine %s\n", r.Volume, would(c, "dropped", "would drop"), r.Quarantine)
	})
}

// dumpOutput opens the --output destination. finish syncs and closes a file.
func dumpOutput(c *cli.Context) (w io.Writer, finish func() error, err error) {
	path := c.String("output")
	if path != "-" {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrExist) {
			return nil, nil, term.Usagef("journal dump: %s exists and is not overwritten; name another with --output", path)
		}
		if err != nil {
			return nil, nil, term.Usagef("journal dump: %w", err)
		}
		return f, func() error { return errors.Join(f.Sync(), f.Close()) }, nil
	}
	if term.IsTerminal(c.App.Writer) {
		return nil, nil, term.Usagef("journal dump: records are binary; name a file with --output")
	}
	return c.App.Writer, func() error { return nil }, nil
}

// recordPrinter prints journal records one at a time, as aligned columns or as one JSON object per line.
type recordPrinter struct {
	w     io.Writer
	json  bool
	begun bool // the header has been printed
}

const recordColumns = "%9s  %-7s %-7s %14s %9s  %-5s %9s  %-24s  %-8s  %-20s  %-8s  %-16s  %-16s"

func (p *recordPrinter) print(r *client.JournalRecord) error {
	if p.json {
		return term.PrintJSONLine(p.w, r)
	}
	if !p.begun {
		p.begun = true
		if err := p.line("NUMBER", "EPOCH", "KIND", "OFFSET", "LENGTH", "CODEC", "STORED", "TIME", "ORIGIN", "ATT.OP", "PAYLOAD", "SUM", "PREV"); err != nil {
			return err
		}
	}
	err := p.line(fmt.Sprint(r.Seq), r.Epoch, r.Kind, fmt.Sprint(r.Offset), fmt.Sprint(r.Length), r.Codec, fmt.Sprint(r.StoredBytes),
		r.Time.UTC().Format("2006-01-02T15:04:05.000Z"), r.Origin, fmt.Sprintf("%d.%d", r.Attachment, r.Operation), r.PayloadSum, r.Sum, r.Prev)
	if err != nil || len(r.Data) == 0 {
		return err
	}
	_, err = io.WriteString(p.w, hex.Dump(r.Data))
	return err
}

func (p *recordPrinter) line(cells ...any) error {
	_, err := io.WriteString(p.w, strings.TrimRight(fmt.Sprintf(recordColumns, cells...), " ")+"\n")
	return err
}

// printInfos prints one line per volume.
func printInfos(w io.Writer, list []client.JournalInfo) {
	t := term.NewTable(w)
	t.Row("VOLUME", "UUID", "FIRST", "LAST", "BYTES")
	for _, v := range list {
		if v.Damage != "" {
			t.Row(v.Volume, v.UUID, "?", "?", "?")
			t.Line("  DAMAGED: " + strings.ReplaceAll(v.Damage, "\n", "; ") + "; " + datadir.DamagedLogHint(v.Volume == v.UUID))
		} else {
			t.Row(v.Volume, v.UUID, fmt.Sprint(v.First), fmt.Sprint(v.Last), fmt.Sprint(v.Bytes))
		}
		for _, q := range v.Quarantines {
			of := "" // the epoch is unknown if the quarantine's first record is damaged
			if q.Epoch != "" {
				of = " of epoch " + q.Epoch
			}
			t.Line(fmt.Sprintf("  quarantine %s: records %d to %d%s are set aside", q.ID, q.First, q.Last, of))
		}
	}
	t.Flush()
}

func printVerify(w io.Writer, asJSON bool, r *client.JournalVerify) error {
	if asJSON {
		return term.PrintJSONLine(w, r)
	}
	verdict := "good"
	if r.Damaged > 0 {
		verdict = fmt.Sprintf("%d DAMAGED", r.Damaged)
	}
	kept := fmt.Sprintf("records %d to %d, %d whole, %s", r.First, r.Last, r.Records, units.Bytes(r.Bytes))
	switch {
	case r.First == 0 && r.Damaged > 0: // the log is too damaged to show its range: in a readable log, the first record number is at least 1
		kept = "records are not known"
	case r.First > r.Last:
		kept = fmt.Sprintf("no records are kept; the next one is %d", r.First)
	}
	_, err := fmt.Fprintf(w, "%s: %s, %d in quarantines: %s\n", r.Volume, kept, r.Quarantined, verdict)
	for _, d := range r.Damage {
		fmt.Fprintf(w, "   %s\n", d)
	}
	return err
}

// journalAction runs do on a stopped server's journal if the first argument is a data directory, and otherwise on that
// of the running server. args describes the remaining arguments.
func journalAction(args arguments, do func(c *cli.Context, s journaltool.Source, args []string) error) cli.ActionFunc {
	running := adminAction(arguments{args.least, args.most, term.OrNone(args.names) + ", after DATA for a stopped server"}, func(c *cli.Context, a *client.Client) error {
		return do(c, &journaltool.Running{Server: a, Timeout: c.Duration("timeout"), Explain: orStopped}, c.Args().Slice())
	})
	stopped := localAction(arguments{args.least + 1, args.most + 1, strings.TrimSpace("DATA " + args.names)}, func(c *cli.Context) error {
		s, err := journaltool.OpenStopped(c.Args().First())
		if err != nil {
			return err
		}
		defer s.Close()
		return do(c, s, c.Args().Tail())
	})
	return func(c *cli.Context) error {
		if journaltool.IsDataDir(c.Args().First()) {
			return stopped(c)
		}
		return running(c)
	}
}

// orStopped suggests reading the data directory if the server is unreachable.
func orStopped(err error) error {
	if e, ok := errors.AsType[*client.NoAnswerError](err); ok {
		if f := noAnswer(e); f.Code == term.ExitUnreachable {
			f.Next += "; or name the data directory of a stopped server"
			return f
		}
	}
	return err
}
