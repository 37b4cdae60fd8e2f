package web

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
)

// shareRow is a share as the pages show it.
type shareRow struct {
	*client.ShareStatus
	Protocol, Place string
	Tone            client.VolumeState // the state of a volume that has the same colour
}

func newShareRow(s *client.ShareStatus) shareRow {
	tones := map[client.ShareState]client.VolumeState{client.ShareServed: client.StateHealthy, client.ShareUnserved: client.StateFailed}
	return shareRow{s, sharetext.Kind(s.Kind), sharetext.Place(&s.ShareSpec), cmp.Or(tones[s.State], client.StateDegraded)}
}

// Used says how full the share's file system is, or is "".
func (r shareRow) Used() string { return concern.ShareSpaceText(r.Space) }

// shareSection is the table of shares on the front page.
type shareSection struct {
	Rows []shareRow // those that are not served come first
	More int
}

func newShareSection(list []client.ShareStatus) (section shareSection) {
	for _, served := range []bool{false, true} {
		for i := range list {
			if served == (list[i].State == client.ShareServed) && len(section.Rows) < rowsMax {
				section.Rows = append(section.Rows, newShareRow(&list[i]))
			}
		}
	}
	section.More = len(list) - len(section.Rows)
	return section
}

// shareDetail is the section about the share on a volume's page.
type shareDetail struct {
	shareRow
	Admitted, Commands []string
}

// shareOf returns the share of a volume, or else a note about its dormant share, if it has one.
func shareOf(s *client.ClusterStatus, uuid string) (_ *shareDetail, dormant client.Advice) {
	if i := slices.IndexFunc(s.Shares, func(share client.ShareStatus) bool { return share.VolumeID == uuid }); i >= 0 {
		share := &s.Shares[i]
		return &shareDetail{newShareRow(share), sharetext.Admitted(&share.ShareSpec), sharetext.ClientCommands(&share.Share)}, finding.None
	}
	if i := slices.IndexFunc(s.DormantShares, func(share client.Share) bool { return share.VolumeID == uuid }); i >= 0 {
		return nil, sharetext.Dormant(&s.DormantShares[i])
	}
	return nil, finding.None
}
