package restorejob

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: plan.go. Does: selects the archived volumes that match a request's patterns and cluster, without I/O.
// Package terms alone says which volume has a name (rule H3). Goes to: prepare.go, for each row without an outcome.

// idDigitsMin is the least length at which a pattern also matches the beginning of a volume's id.
const idDigitsMin = 8

// choice selects the volumes of an archive that a restore job is to restore.
type choice struct {
	request  *client.RestoreJobRequest
	at       time.Time // the requested time, or zero
	catalog  *inventory.Catalog
	own      *client.ClusterStatus
	contents map[string]content // what each volume of this cluster holds, by uuid

	history *terms.History // the catalog's history, without this cluster's empty volumes whose names other volumes have too
	// unrecorded holds the names that cannot be resolved for certain at the requested time, because the archive's
	// descriptions were written by release 0.4.0, which records only a volume's last name.
	unrecorded map[string]bool
}

// choose returns a row for each volume that the request selects, sorted by name, and the name of the cluster whose
// volumes are restored. The rows without an outcome are to be restored.
func (ch *choice) choose() (rows []volumeRow, cluster string, err error) {
	if ch.request.Volume != "" {
		return ch.chooseOne()
	}
	ch.history = ch.withoutEmptyNamesakes()
	ch.unrecorded = map[string]bool{}
	history := ch.history
	holders := ch.selected(history.Names(terms.Query{Time: ch.at}))
	removed := ch.wantedThoughRemoved(holders)
	if cluster, err = ch.chooseCluster(slices.Concat(holders, removed)); err != nil {
		return nil, "", err
	}
	chosen := ch.selected(history.Names(terms.Query{Time: ch.at, Cluster: cluster}))
	for _, h := range holders { // also list the volumes that are in this cluster already, whatever the cluster is called
		if h.Err == nil && ch.isOwn(h.Latest) && !hasName(chosen, h.Name) {
			chosen = append(chosen, h)
		}
	}
	for _, h := range removed {
		isChosen := slices.ContainsFunc(chosen, func(o terms.Holder) bool { return o.Err == nil && o.Name == h.Name && o.Volume == h.Volume })
		if h.Cluster == cluster && !isChosen {
			chosen = append(chosen, h)
		}
	}
	for _, h := range chosen {
		rows = append(rows, ch.rowsOf(&h)...)
	}
	ch.failNamesakes(rows)
	rows = append(rows, ch.leftOut(rows, cluster)...)
	slices.SortStableFunc(rows, func(a, b volumeRow) int { return cmp.Compare(a.Volume, b.Volume) })
	return rows, cluster, ch.checkPatterns(slices.Concat(holders, removed))
}

// withoutEmptyNamesakes returns the archive's history of names, without the volumes of this cluster that were never
// written and whose names other volumes have too. It uses ch.contents, because the cluster knows better than the
// archive which volumes were never written.
func (ch *choice) withoutEmptyNamesakes() *terms.History {
	var empty []record.VolumeID
	for _, e := range ch.catalog.Entries {
		if ch.contents[e.Volume.String()].Unused {
			empty = append(empty, e.Volume)
		}
	}
	others := ch.catalog.History.Without(empty...).Names(terms.Query{Time: ch.at})
	return ch.catalog.History.Without(slices.DeleteFunc(empty, func(id record.VolumeID) bool { return !hasName(others, ch.catalog.Entry(id).Name) })...)
}

// chooseOne returns the row of a request for one volume.
func (ch *choice) chooseOne() ([]volumeRow, string, error) {
	id := directory.ParseUUID(ch.request.SourceUUID) // checkRequest has validated the uuid
	e := ch.catalog.Entry(id)
	if e == nil {
		return nil, "", &client.CommandError{Code: client.CodeNotFound, Text: fmt.Sprintf("the archive has no volume %s", id), Next: "see " + ch.listCommand()}
	}
	return []volumeRow{ch.row(ch.request.Volume, id)}, e.Cluster, nil
}

func (ch *choice) listCommand() string {
	return "`blockrepl backup list" + restorewatch.ArchiveFlags(ch.request.ArchivePlace) + "`"
}

func (ch *choice) isOwn(id record.VolumeID) bool { return ch.own.VolumeByID(id.String()) != nil }

func hasName(holders []terms.Holder, name string) bool {
	return slices.ContainsFunc(holders, func(h terms.Holder) bool { return h.Name == name })
}

// volumesOf returns the ids of the volumes that may hold the name of h: the resolved volume and its latest successor,
// or all candidates if the name could not be resolved.
func volumesOf(h *terms.Holder) (ids []record.VolumeID) {
	if h.Err == nil {
		return []record.VolumeID{h.Volume, h.Latest}
	}
	if refused, ok := errors.AsType[*terms.Refusal](h.Err); ok {
		for _, t := range refused.Candidates {
			if !slices.Contains(ids, t.Volume) {
				ids = append(ids, t.Volume)
			}
		}
	}
	return ids
}

// matches reports whether a shell pattern matches a name or the label of one of the volumes, or is the start of an id.
func (ch *choice) matches(pattern, name string, ids ...record.VolumeID) bool {
	if matched, _ := path.Match(pattern, name); matched { // checkRequest has checked the pattern
		return true
	}
	return slices.ContainsFunc(ids, func(id record.VolumeID) bool {
		label := ch.catalog.Entry(id).Options[option.Label]
		matched, _ := path.Match(pattern, label)
		return matched && label != "" && label != option.Off || startsID(pattern, id)
	})
}

func startsID(pattern string, id record.VolumeID) bool {
	return len(pattern) >= idDigitsMin && strings.HasPrefix(id.String(), pattern)
}

func (ch *choice) selects(name string, ids ...record.VolumeID) bool {
	patterns := ch.request.Patterns
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return ch.matches(p, name, ids...) })
}

// selected returns the holders of names that the request's patterns select. If several volumes have the same name, a
// pattern with the id of one of them chooses that volume.
func (ch *choice) selected(all []terms.Holder) (list []terms.Holder) {
	for _, h := range all {
		ids := volumesOf(&h)
		if !ch.selects(h.Name, ids...) {
			continue
		}
		spelled := slices.DeleteFunc(ids, func(id record.VolumeID) bool { return !ch.spellsID(id) })
		if h.Err != nil && len(spelled) == 1 {
			h.Answer, h.Err = ch.history.Resolve(terms.Query{Name: spelled[0].String(), Time: ch.at})
		}
		list = append(list, h)
	}
	return list
}

func (ch *choice) spellsID(id record.VolumeID) bool {
	return slices.ContainsFunc(ch.request.Patterns, func(p string) bool { return startsID(p, id) })
}

// checkPatterns returns an error for a pattern that matches neither one of holders nor any other volume of the archive.
func (ch *choice) checkPatterns(holders []terms.Holder) error {
	for _, pattern := range ch.request.Patterns {
		if !slices.ContainsFunc(holders, func(h terms.Holder) bool { return ch.matches(pattern, h.Name, volumesOf(&h)...) }) &&
			!slices.ContainsFunc(ch.catalog.Entries, func(e *inventory.Entry) bool { return ch.matches(pattern, e.Name, e.Volume) }) {
			return &client.CommandError{Code: client.CodeNotFound, Text: fmt.Sprintf("backup restore: %q matches no volume of the archive", pattern), Next: "see " + ch.listCommand()}
		}
	}
	return nil
}

// wantedThoughRemoved returns the removed volumes that are restored even so. That is the case if a pattern spells out
// the volume's id. If no other volume has the name, it is also the case if a pattern spells out the name, or if an
// earlier job has removed the volume and has begun to restore it.
func (ch *choice) wantedThoughRemoved(holders []terms.Holder) (list []terms.Holder) {
	history := ch.catalog.History
	for _, e := range ch.catalog.Entries {
		_, replaced := history.ReplacedBy(e.Volume)
		removed := !e.Removed.IsZero() && (ch.at.IsZero() || !e.Removed.After(ch.at))
		if !removed || replaced || strings.HasSuffix(e.Name, client.PartialSuffix) || !ch.selects(e.Name, e.Volume) {
			continue
		}
		partial := ch.own.ClusterVolume(partialName(e.Name, e.Volume.String()))
		begun := partial != nil && ch.contents[partial.UUID].SourceUUID == e.Volume.String()
		q := terms.Query{Name: e.Volume.String(), Time: ch.at}
		switch {
		case ch.spellsID(e.Volume):
		case hasName(holders, e.Name) || hasName(list, e.Name):
			continue
		case begun:
		case slices.Contains(ch.request.Patterns, e.Name):
			q = terms.Query{Name: e.Name, Cluster: ch.request.Cluster}
		default:
			continue
		}
		h := terms.Holder{Name: e.Name}
		h.Answer, h.Err = history.Resolve(q)
		h.Cluster = cmp.Or(h.Cluster, e.Cluster)
		list = append(list, h)
	}
	return list
}

// chooseCluster returns the name of the cluster whose volumes are restored, among the clusters that the holders belong
// to.
func (ch *choice) chooseCluster(holders []terms.Holder) (string, error) {
	var clusters []string
	var holding []string // omits the clusters whose volumes are candidates only for names that they had earlier
	for _, h := range holders {
		ids := volumesOf(&h)
		if h.Err == nil {
			ids = []record.VolumeID{h.Latest}
		}
		for _, id := range ids {
			if ch.isOwn(id) {
				continue
			}
			cluster := ch.catalog.Entry(id).Cluster
			clusters = append(clusters, cluster)
			if !ch.hasLostName(&h, id) {
				holding = append(holding, cluster)
			}
		}
	}
	clusters = slices.Compact(slices.Sorted(slices.Values(clusters)))
	switch wanted := cmp.Or(ch.request.Cluster, ch.own.Cluster); {
	case ch.request.Cluster == "" && len(holding) > 0 && slices.Contains(clusters, wanted) && !slices.Contains(holding, wanted):
		return "", refusal(fmt.Sprintf("backup restore: the volumes of cluster %s were removed or renamed, and their namesakes in cluster %s may hold other data", wanted, holding[0]),
			fmt.Sprintf("name the volumes by their ids from %s, or for the namesakes add --cluster %s", ch.listCommand(), holding[0]))
	case len(clusters) == 0 || slices.Contains(clusters, wanted):
		return wanted, nil
	case ch.request.Cluster != "":
		return "", refusal(fmt.Sprintf("backup restore: the volumes to restore belong to %s, not to the cluster %s", strings.Join(clusters, " and "), wanted), "")
	case len(clusters) > 1:
		return "", refusal(fmt.Sprintf("backup restore: the archive holds the clusters %s, and this one is %s", strings.Join(clusters, " and "), wanted),
			"choose one: add --cluster "+clusters[0])
	}
	return clusters[0], nil
}

// hasLostName reports whether a candidate for the unresolved name of h had lost that name by the requested time.
func (ch *choice) hasLostName(h *terms.Holder, id record.VolumeID) bool {
	refused, ok := errors.AsType[*terms.Refusal](h.Err)
	return ok && !slices.ContainsFunc(refused.Candidates, func(t terms.Term) bool {
		return t.Volume == id && (t.Lasts() || !ch.at.IsZero() && ch.at.Before(t.Until))
	})
}

func (ch *choice) row(name string, id record.VolumeID) volumeRow {
	row := volumeRow{Source: id.String(), NoBackup: ch.catalog.Entry(id).Options[option.Backup] == "no"}
	row.Volume = name
	row.SourceUUID = id.String()
	return row
}

// rowsOf returns the job's row for the volume that holds a name. If the name cannot be resolved, it returns a row for
// each candidate volume.
func (ch *choice) rowsOf(h *terms.Holder) (rows []volumeRow) {
	if h.Err == nil {
		row := ch.row(h.Name, h.Volume)
		row.Source = ch.sourceOf(h).String()
		row.Notes = h.Notes
		// Test whether the volume's name at that time is uncertain: Confirm then rejects an arbitrary other name. In
		// that case only the volume's backups show the real name, and plan.prepare checks them.
		ch.unrecorded[h.Name] = ch.history.Confirm(terms.Query{Name: h.Name, Time: ch.at}, &h.Answer, "another name") != nil
		return []volumeRow{row}
	}
	for _, id := range volumesOf(h) {
		row := ch.row(h.Name, id)
		if !ch.isOwn(id) || !ch.at.IsZero() {
			row.fail(refusal(h.Err.Error(), "restore it by its id: "+restorewatch.RestoreByID(ch.request, row.SourceUUID, ch.request.At)))
		}
		rows = append(rows, row)
	}
	return rows
}

// sourceOf returns the archived volume to read for the name of h. The name's holder may be a volume of this cluster
// that an earlier job has restored, and that is archived by now. sourceOf then returns the holder's predecessor,
// because the archive may have received more of the predecessor's writes since. Once a client has written to the
// holder, it returns the holder itself, unless the request is for a snapshot.
func (ch *choice) sourceOf(h *terms.Holder) record.VolumeID {
	has := ch.contents[h.Volume.String()]
	if !ch.at.IsZero() || !ch.isOwn(h.Volume) || has.SourceUUID == "" || has.Client != "" && ch.request.At == "" {
		return h.Volume
	}
	if before, err := ch.history.Without(h.Volume).Resolve(terms.Query{Name: h.Name}); err == nil {
		return before.Volume
	}
	return h.Volume
}

// failNamesakes fails the rows whose volumes would be restored under the same name. That happens only if a pattern has
// the id of a removed volume.
func (ch *choice) failNamesakes(rows []volumeRow) {
	byName := map[string][]string{}
	for _, row := range rows {
		byName[row.Volume] = append(byName[row.Volume], shortID(row.SourceUUID))
	}
	for i := range rows {
		row := &rows[i]
		if ids := byName[row.Volume]; row.isPending() && len(ids) > 1 && ch.own.VolumeByID(row.SourceUUID) == nil {
			row.fail(refusal(strings.Join(ids, " and ")+" both have this name", "see "+ch.listCommand()+", then: "+restorewatch.RestoreByID(ch.request, row.SourceUUID, "")))
		}
	}
}

// leftOut returns a row with the outcome "left out", and the reason, for each archived volume that the patterns select
// but that is not in rows.
func (ch *choice) leftOut(rows []volumeRow, cluster string) (left []volumeRow) {
	listed := map[string]bool{}
	for _, row := range rows {
		listed[row.SourceUUID] = true
	}
	for _, e := range ch.catalog.Entries {
		if listed[e.Volume.String()] || !ch.selects(e.Name, e.Volume) {
			continue
		}
		why := ch.catalog.History.WhyNot(e.Volume, ch.at)
		switch {
		case why != "":
		case ch.history.Terms(e.Volume) == nil:
			why = "the volume is empty, and another volume has its name"
		case e.Cluster != cluster && !ch.isOwn(e.Volume):
			why = "it belongs to the cluster " + e.Cluster
		case !ch.selects(ch.nameAt(e), e.Volume):
			why = "it was called " + ch.nameAt(e) + " then"
		default:
			why = "another volume has its name"
		}
		row := volumeRow{}
		row.Volume = e.Name
		row.SourceUUID = e.Volume.String()
		row.Outcome = client.RestoreLeftOut
		row.Reason = why
		row.Next = restorewatch.RestoreByID(ch.request, row.SourceUUID, "")
		left = append(left, row)
	}
	return left
}

// nameAt returns the name that a volume had at the requested time.
func (ch *choice) nameAt(e *inventory.Entry) string {
	a, _ := ch.catalog.History.Resolve(terms.Query{Name: e.Volume.String(), Time: ch.at}) // after an error the volume's present name is used
	return cmp.Or(a.Name, e.Name)
}
