package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/urfave/cli/v2"
)

func init() { register("disk", 10, diskListCommand) }

func diskListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the disks of all servers, and what takes their space",
		UsageText: "blockrepl disk list [--copies N] [--tag TAG] [--apart LABEL] [--for VOLUME] [--admin ADDR] [--json]",
		Description: `Prints a line for each disk, each tag and the cluster. IMAGES, SNAPSHOTS, JOURNAL, REMOVED
(removed volumes and former copies), OTHER and FREE add up to SIZE. PROMISED is the sum of
the copies' full sizes. LARGEST is the largest volume that "volume create" accepts there.
Lines below the table name the disks whose journal or snapshots lie elsewhere.
See docs/servers/capacity.md.
A second table has the images that other data directories have left.

With --copies, --tags or --apart it also prints the space for volumes with those options.
With --for, that space is at most what the quota of VOLUME's project leaves. An operator sees
this space, but no disks.

EXAMPLES:
   blockrepl disk list
   blockrepl disk list --copies 2 --tags ssd
   blockrepl disk list --json | jq .offer.largest_bytes

EXIT STATUS:
   0 done   1 an error   6 the server does not answer`,
		Flags: adminFlags(append(optionFlags(choosesServers, nil),
			&cli.StringFlag{Name: "for", Usage: "limit the space to the quota of the project that a new `VOLUME` would belong to"})...),
		Action: queryAction(noArguments, diskList),
	}
}

func choosesServers(o *option.Option) bool {
	return o.Name == option.Copies || o.Name == option.Tags || o.Name == option.Apart
}

// diskLine is a row of `disk list`.
type diskLine struct {
	Server string `json:"server"`
	client.DiskStatus
}

// diskListing is the output of `disk list --json`. Offer is the space for new volumes with the given --copies, --tags
// and --apart.
type diskListing struct {
	Disks    []diskLine       `json:"disks"`
	Capacity *client.Capacity `json:"capacity"`
	Offer    client.Offer     `json:"offer"`
}

func diskList(ctx context.Context, c *cli.Context, a *client.Client) error {
	values, err := readOptions(c, choosesServers)
	if err != nil {
		return err
	}
	var q client.CreateRequest
	option.Fill(&q, values)
	st, err := a.ClusterStatus(ctx, "")
	if err != nil {
		return err
	}
	out := diskListing{Disks: []diskLine{}, Capacity: st.Capacity, Offer: capacity.OfferOf(st.Servers, capacity.Wish{Copies: q.Copies, Tags: q.Tags, Apart: q.Apart})}
	isOperator := st.Capacity == nil && len(st.Projects) > 0
	if isOperator { // only the server can compute the offer, because an operator's status has no disks
		if out.Offer, err = a.Offer(ctx, client.OfferRequest{Copies: q.Copies, Tags: q.Tags, Apart: q.Apart}); err != nil {
			return err
		}
	}
	for _, p := range st.Projects {
		if access.Patterns(p.Patterns).Owns(c.String("for")) {
			out.Offer = capacity.WithinQuota(out.Offer, &p)
		}
	}
	if out.Capacity == nil { // a door (proxy) that is limited to some volumes sends no capacity
		out.Capacity = capacity.Of(&st)
	}
	for i := range st.Servers {
		for _, d := range st.Servers[i].Disks {
			out.Disks = append(out.Disks, diskLine{st.Servers[i].Server, d})
		}
	}
	return output(c, out, func(w io.Writer) {
		if !isOperator {
			printDisks(w, st.Servers, out.Capacity)
		}
		if isOperator || c.IsSet("for") || q.Copies != 0 || len(q.Tags) > 0 || q.Apart != "" {
			fmt.Fprintf(w, "with these options, %s, and %s fit in all\n", capacity.OfferText(out.Offer), capacity.AtMost(out.Offer.AvailableBytes))
		}
		printFound(w, foundImages(st.Servers))
	})
}

func printDisks(w io.Writer, servers []client.ServerStatus, c *client.Capacity) {
	t := term.NewTable(w)
	t.Row("DISK", "STATE", "TAGS", "COPIES", "SIZE", "USED", "IMAGES", "SNAPSHOTS", "JOURNAL", "REMOVED", "OTHER", "FREE", "PROMISED", "LARGEST")
	row := func(s client.DiskSpace, limit float64, largest int64, first ...string) {
		if s.SizeBytes == 0 {
			t.Row(append(first, slices.Repeat([]string{"-"}, 10)...)...)
			return
		}
		t.Row(append(first, units.Bytes(s.SizeBytes), usedText(s), units.Bytes(s.ImageBytes), units.Bytes(s.SnapshotBytes), units.Bytes(s.JournalBytes),
			units.Bytes(s.RemovedBytes), units.Bytes(s.OtherBytes), units.Bytes(s.FreeBytes), promisedText(s, limit), capacity.AtMost(largest))...)
	}
	var notes, places []string
	for i := range servers {
		s := &servers[i]
		for _, d := range s.Disks {
			name, tags := s.Server+"/"+d.Name, slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Tags, d.Tags))))
			row(d.DiskSpace, d.Overcommit, d.LargestBytes, name, string(d.State), cmp.Or(strings.Join(tags, ","), "-"), strconv.Itoa(d.Copies))
			places = append(places, placeNotes(name, &d)...)
			if d.Reason != "" {
				notes = append(notes, "server "+s.Server+": "+d.Reason)
			}
			if d.Next != "" {
				notes = append(notes, "  next: "+d.Next)
			}
		}
	}
	for _, tag := range c.Tags {
		row(tag.DiskSpace, 0, tag.LargestBytes, "tag "+tag.Tag, "", "", "")
	}
	row(c.DiskSpace, 0, c.LargestBytes, "cluster", "", "", "")
	t.Flush()
	term.PrintLines(w, slices.Concat(notes, places, sharedStores(servers), capacityNotes(c), warningTexts(c.Warnings, len(c.Warnings))))
}

// placeNotes says which parts of a disk's copies take the space of another disk.
func placeNotes(name string, d *client.DiskStatus) (texts []string) {
	switch {
	case d.JournalPath == "" || d.Name == placement.DefaultDisk:
	case d.SnapshotPath == "":
		texts = append(texts, fmt.Sprintf("%s keeps its journal in %s", name, d.JournalPath))
	case d.SnapshotPath == d.JournalPath:
		texts = append(texts, fmt.Sprintf("%s keeps its journal and snapshots in %s", name, d.JournalPath))
	default:
		texts = append(texts, fmt.Sprintf("%s keeps its journal in %s, and its snapshots in %s", name, d.JournalPath, d.SnapshotPath))
	}
	if d.SplitCopies > 0 {
		texts = append(texts, fmt.Sprintf("%s: the logs and snapshots of %d of its copies have yet to move", name, d.SplitCopies))
	}
	return texts
}

// sharedStores returns a line for each group of disks that share their free space. The lines explain why the rows of
// `disk list` do not add up to the total.
func sharedStores(servers []client.ServerStatus) (texts []string) {
	var order []string
	names := map[string][]string{}
	for i := range servers {
		for _, d := range servers[i].Disks {
			names[d.Store] = append(names[d.Store], servers[i].Server+"/"+d.Name)
			if d.Store != "" && len(names[d.Store]) == 2 {
				order = append(order, d.Store)
			}
		}
	}
	for _, store := range order {
		texts = append(texts, strings.Join(names[store], ", ")+" share their space, which counts once in the totals")
	}
	return texts
}
