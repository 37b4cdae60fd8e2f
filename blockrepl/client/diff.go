package client

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
)

// DiffRequest names two moments of a volume, in either order, in the syntax of VolumeSnapshots.Find.
type DiffRequest struct {
	From string
	To   string // "": the present
}

// DiffReport lists the changes between two moments. It is the response to GET
// /v1/volumes/{name}/diff?from=…&to=…&off=….
type DiffReport struct {
	Volume string   `json:"volume"` // the volume's name
	From   Snapshot `json:"from"`   // the earlier of the two moments
	To     Snapshot `json:"to"`     // the later moment; if it has no name, the present
	Bytes  int64    `json:"bytes"`  // the total length of the listed extents
	// Extents lists the ranges written in between, in ascending order. Their data may be unchanged.
	Extents []DifferentExtent `json:"extents"`
	// Next is the offset of the next page, or 0 after the last. Client.Diff fetches all pages.
	Next int64 `json:"next,omitempty"`
}

// Diff returns the extents written between two moments of a volume, without reading them. The present
// includes every write that completed before the call, and possibly later ones.
func (c *Client) Diff(ctx context.Context, volume string, q DiffRequest) (all DiffReport, err error) {
	for off := int64(0); ; {
		part, err := c.DiffPage(ctx, volume, q, off)
		if err != nil {
			return all, err
		}
		if off > 0 {
			part.From = all.From
			part.To = all.To
			part.Bytes += all.Bytes
			part.Extents = append(all.Extents, part.Extents...)
		}
		all = part
		if all.Next == 0 {
			return all, nil
		}
		off = all.Next
		all.Next = 0
	}
}

// DiffPage is like Diff, but returns only one page of extents, from byte off on. The report's Next is the offset of the
// following page.
func (c *Client) DiffPage(ctx context.Context, volume string, q DiffRequest, off int64) (DiffReport, error) {
	args := url.Values{"from": {q.From}, "to": {q.To}, "off": {strconv.FormatInt(off, 10)}}
	page, err := get[DiffReport](ctx, c, volumePath(volume, "diff?"+args.Encode()))
	if err == nil && page.Next != 0 && page.Next <= off {
		err = fmt.Errorf("diff of volume %s: the server goes back from byte %d to %d", volume, off, page.Next)
	}
	return page, err
}
