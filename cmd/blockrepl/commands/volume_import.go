package commands

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/volumeops"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/importer"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 80, volumeImportCommand) }

func volumeImportCommand() *cli.Command {
	return &cli.Command{
		Name:      "import",
		Usage:     "create a volume from a file, a device, an image or an NBD export",
		UsageText: "blockrepl volume import SOURCE NAME [options]",
		Description: `Creates the volume NAME with the content of SOURCE, which is read on this host, also with --host.
Zeroes take no space. The size is that of SOURCE, rounded up to 512 bytes and to at least 1 MiB.
Nothing may write to SOURCE meanwhile. It is one of:

   a raw file or a block device
   an image: qcow2, vmdk, vhd, vhdx, vdi or whatever else QEMU reads (needs qemu-img, qemu-nbd)
   a raw file or an image that is compressed with xz, gzip, zstd or bzip2
   - for a raw disk on standard input; a pipe needs --size, so that a short one is noticed
   nbd://HOST[:PORT]/EXPORT or nbd+unix:///EXPORT?socket=PATH
   nbds://HOST[:PORT]/EXPORT?tls-certificates=DIR

A guest can make its raw disk look like an image. So only a file's format is recognized, and an
image with a backing file or separate extents needs --external-files. A source that is in use,
is cut short or is no disk at all is refused. A compressed image is unpacked into a temporary
file in $TMPDIR, or in /var/tmp.

The volume is called NAME.partial until it is complete. If the import is interrupted, the same
command starts it afresh; to give it up, type "blockrepl volume remove NAME.partial".

EXAMPLES:
   blockrepl volume import debian.qcow2 vm1
   blockrepl volume import /dev/vg0/db db --copies 2 --host host-a
   blockrepl volume import cloud.raw.xz vm4
   ssh old-host cat /dev/sdb | blockrepl volume import - vm2 --size 20GiB
   blockrepl volume import nbd://old-host/disk vm3
` + volumeExits,
		Flags: adminFlags(slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "format", Usage: "SOURCE has this `FORMAT`: raw, qcow2, vmdk, vhd, or another that qemu-img knows (default: by its content)"},
			&cli.BoolFlag{Name: "accept-incomplete", Usage: "import SOURCE although it is cut short, or cannot be checked; what is missing becomes zeroes"},
			&cli.BoolFlag{Name: "external-files", Usage: "also read the files of this host that the image names, such as its backing file"},
			&cli.StringFlag{Name: "size", Usage: "the volume's `SIZE`; a pipe must deliver exactly that much (default: that of SOURCE)"},
		}, optionFlags(option.Any, nil), []cli.Flag{dryRunFlag(), ignoreSpaceFlag(), noMajorityFlag()})...),
		Action: adminAction(exactly("SOURCE", "NAME"), volumeImport),
	}
}

func volumeImport(c *cli.Context, a *client.Client) error {
	a.Passed = nil
	im, err := importOptions(c, a)
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	var erase func()
	im.Progress, erase = importProgress(c)
	began := time.Now()
	source, err := importer.Open(ctx, importer.From{
		Name:             c.Args().First(),
		Format:           c.String("format"),
		ExternalFiles:    c.Bool("external-files"),
		AcceptIncomplete: c.Bool("accept-incomplete"),
		Stdin:            c.App.Reader,
		Unpacking:        func(done, total int64) { im.Progress(importer.Work("unpack", began, done, total)) },
	})
	erase()
	if _, absent := os.Stat(im.Volume); errors.Is(err, fs.ErrNotExist) && absent == nil {
		return term.Usagef("volume import: there is no file %s, but %s is one; SOURCE comes first, then NAME", c.Args().First(), im.Volume)
	}
	if err != nil {
		return err
	}
	defer source.Close()
	r, err := im.Run(ctx, source)
	erase()
	if err != nil {
		return err
	}
	return output(c, r, func(w io.Writer) { showImport(c, w, &r) })
}

// importOptions prepares an import from the command's flags and its NAME argument. It does not look at the source.
func importOptions(c *cli.Context, a *client.Client) (*importer.Import, error) {
	im := &importer.Import{Admin: a, Volume: c.Args().Get(1), Timeout: c.Duration("timeout")}
	if err := volumeops.CheckImportName(im.Volume); err != nil {
		return nil, term.Usagef("volume import: %w; SOURCE comes first, then NAME", err)
	}
	values, err := readOptions(c, option.Any)
	if err != nil {
		return nil, err
	}
	if c.IsSet("size") {
		im.Create.SizeBytes, err = units.ParseSize(c.String("size"))
	}
	if err != nil {
		return nil, term.Usagef("volume import: %w", err)
	}
	late, early := values.Split(func(o *option.Option) bool { return o.Late || o.Name == option.Label })
	option.Fill(&im.Create, early)
	im.Late, im.Create.DryRun = late.Set(), c.Bool("dry-run")
	im.Create.IgnoreSpace, im.Create.NoMajority = c.Bool("ignore-space"), c.Bool("no-majority")
	return im, nil
}

// importProgress returns the function that shows the progress on stderr: on one line of a terminal, and otherwise as a
// line now and then. erase must be called at the end.
func importProgress(c *cli.Context) (show func(client.WorkStatus), erase func()) {
	const logEvery = 10 * time.Second
	w := c.App.ErrWriter
	shown := time.Now()
	every := logEvery
	before := ""
	after := "\n"
	if term.IsTerminal(w) {
		every = progressEvery
		before = eraseLine
		after = ""
	} else if c.Bool("json") {
		w = io.Discard
	}
	show = func(s client.WorkStatus) {
		if time.Since(shown) < every {
			return
		}
		text := workText(&s)
		if s.TotalBytes == 0 {
			text = "import: " + units.Bytes(s.DoneBytes) + " so far"
		}
		fmt.Fprint(w, before+text+after)
		shown = time.Now()
	}
	return show, func() { fmt.Fprint(w, before) }
}

func showImport(c *cli.Context, w io.Writer, r *importer.Report) {
	on := strings.Join(slices.Concat(r.Servers, r.Async), " ")
	size := units.Bytes(r.SizeBytes)
	if r.Restarted {
		fmt.Fprintf(w, "the unfinished import %s%s %s deleted\n", r.Volume, client.PartialSuffix, would(c, "is", "would be"))
	}
	if !c.Bool("dry-run") {
		fmt.Fprintf(w, "%s holds %s (%s, %s, with %s of data) on %s; %s\n", r.Volume, r.Source, r.Format, size, units.Bytes(r.WrittenBytes), on, attachHint(c, r.Volume, r.Servers...))
	} else if r.SourceBytes == 0 && !c.IsSet("size") {
		fmt.Fprintf(w, "%s would hold %s (%s) on %s\n", r.Volume, r.Source, r.Format, on)
	} else {
		fmt.Fprintf(w, "%s would hold %s (%s, %s) on %s\n", r.Volume, r.Source, r.Format, size, on)
	}
	warn(w, r.SourceWarnings...)
	warn(w, r.Shortfall)
	warnDegraded(w, r.Volume, r.Degraded, c.Bool("dry-run"))
	warnOverpromised(w, r.Warning)
}
