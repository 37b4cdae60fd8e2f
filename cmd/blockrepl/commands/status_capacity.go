package commands

import (
	"fmt"
	"io"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
)

// Comes from: the capacity in a status response. Does: formats it as text. Goes to: `status`, `server list` and `disk
// list`.

// warningsShown bounds the warnings of each kind in `status` and `server list`.
const warningsShown = 3

// capacityLines renders the cluster's disk space. With --watch it renders only the warnings, to leave the screen's rows
// for the volumes.
func (s *statusResponse) capacityLines(p *page) (lines []string) {
	if s.Capacity == nil {
		return nil
	}
	if p.rates == nil && !s.filters() {
		for _, text := range capacitySummary(s.Capacity) {
			lines = append(lines, term.Fold(text, p.width)...)
		}
	}
	for _, text := range append(warningTexts(s.Capacity.Warnings, warningsShown), unhealableTexts(s.Capacity.Unhealable)...) {
		for _, line := range term.Fold(text, p.width) {
			lines = append(lines, p.paint(line, term.Yellow))
		}
	}
	return lines
}

// capacitySummary describes the space of the cluster and of each tag.
func capacitySummary(c *client.Capacity) []string {
	describe := func(s client.DiskSpace, o client.Offer) string {
		if s.SizeBytes == 0 {
			return capacity.OfferText(o)
		}
		return fmt.Sprintf("%s of %s used, %s promised; %s", usedText(s), units.Bytes(s.SizeBytes), promisedText(s, 0), capacity.OfferText(o))
	}
	texts := []string{"space: " + describe(c.DiskSpace, c.Offer), fmt.Sprintf("  images %s, snapshots %s, journals %s, removed volumes %s, other files %s, free %s",
		units.Bytes(c.ImageBytes), units.Bytes(c.SnapshotBytes), units.Bytes(c.JournalBytes), units.Bytes(c.RemovedBytes), units.Bytes(c.OtherBytes), units.Bytes(c.FreeBytes))}
	for _, t := range c.Tags {
		texts = append(texts, "  tag "+t.Tag+": "+describe(t.DiskSpace, t.Offer))
	}
	for _, text := range capacityNotes(c) {
		texts = append(texts, "  "+text)
	}
	return texts
}

func capacityNotes(c *client.Capacity) []string {
	return slices.DeleteFunc([]string{capacity.UncountedText(c.Uncounted), capacity.LossText(c.Loss)}, func(text string) bool { return text == "" })
}

// warningTexts returns at most limit disk warnings of each kind. Consecutive warnings with the same advice are followed
// by that advice once.
func warningTexts(all []client.DiskWarning, limit int) (texts []string) {
	for _, kind := range []string{client.WarnFull, client.WarnGrowth, client.WarnPromised} {
		list := slices.DeleteFunc(slices.Clone(all), func(w client.DiskWarning) bool { return w.Kind != kind })
		shown := list[:min(limit, len(list))]
		for i, w := range shown {
			texts = append(texts, "warning: "+w.Text)
			if i+1 == len(shown) || shown[i+1].Next != w.Next {
				texts = append(texts, "  "+w.Next)
			}
		}
		if more := len(list) - len(shown); more > 0 {
			texts = append(texts, "  and "+term.Count(uint64(more), "more disk")+"; to list them: "+finding.Run("disk list").Text)
		}
	}
	return texts
}

// unhealableTexts lists the first reasons for which volumes cannot be healed, each with its advice.
func unhealableTexts(all []client.Unhealable) (texts []string) {
	for _, u := range all[:min(warningsShown, len(all))] {
		texts = append(texts, "warning: "+capacity.UnhealableText(&u), "  "+u.Next)
	}
	if len(all) > warningsShown {
		texts = append(texts, "  and more; `"+finding.Run("status", "--json").Text+"` lists them as capacity.unhealable")
	}
	return texts
}

func usedText(s client.DiskSpace) string { return fmt.Sprintf("%d%%", capacity.Percent(s)) }

// promisedText formats the bytes promised to volumes, and their ratio to the disk's size. It adds the overcommit limit
// if that is above 0.
func promisedText(s client.DiskSpace, limit float64) string {
	ratio := capacity.Times(s.PromisedBytes, s.SizeBytes) + "x"
	if limit > 0 {
		ratio += fmt.Sprintf(" of %gx", limit)
	}
	return fmt.Sprintf("%s (%s)", units.Bytes(s.PromisedBytes), ratio)
}

// spaceCells returns the table cells for a server's total, used and promised disk space.
func spaceCells(v *client.ServerStatus) []string {
	s := capacity.OfServer(v)
	if s.SizeBytes == 0 {
		return []string{"-", "-", "-"}
	}
	return []string{units.Bytes(s.SizeBytes), usedText(s), promisedText(s, 0)}
}

func freeText(v *client.ServerStatus) string {
	if free, known := capacity.Free(v); known {
		return units.Bytes(free)
	}
	return "-"
}

// copyTexts returns a line for each copy of the volume, with its disk and the space that it uses.
func copyTexts(v *client.ClusterVolume) (texts []string) {
	for _, d := range v.Disks {
		texts = append(texts, fmt.Sprintf("disk %s/%s holds %s of it", d.Server, d.Disk, units.Bytes(d.UsedBytes)))
	}
	return texts
}

// warnOverpromised prints the server's warning, if any, that a command has overcommitted a disk.
func warnOverpromised(w io.Writer, warning string) {
	if warning != "" {
		fmt.Fprintf(w, "warning: %s; see `%v`\n", warning, finding.Run("disk list"))
	}
}
