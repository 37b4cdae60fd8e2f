package destination

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the servers' reports. Does: finds the servers that do not back up as the others do. It is pure. Goes to:
// the status, and the command `backup archive show`.

// serversNamed bounds the servers that the text of one note names.
const serversNamed = 8

// remark is a note about one server, whose reason does not name that server yet.
type remark struct {
	reason  string
	next    client.Advice
	serious bool
}

// Notes describes the servers that cannot use the cluster's setting, or that use something else. Without a setting it
// compares the servers' own tables. Servers with the same reason share a note.
func Notes(setting *backupmeta.Archive, uses []client.ArchiveUse) (notes []client.ArchiveNote) {
	uses = slices.DeleteFunc(slices.Clone(uses), func(u client.ArchiveUse) bool {
		// A later version means that the caller's copy of the setting is outdated, and not the server's.
		return u.Door || u.Source == client.ArchiveUnknown || u.Version > setting.Version
	})
	slices.SortFunc(uses, func(a, b client.ArchiveUse) int { return client.ByNumber(a.Server, b.Server) })
	first := slices.IndexFunc(uses, func(u client.ArchiveUse) bool { return u.Source == client.ArchiveFromFile })
	var reasons []string
	for i := range uses {
		var f remark
		switch {
		case setting.IsSet():
			f = compareWithSetting(&uses[i], setting)
		case first >= 0:
			f = compareWithTable(&uses[i], &uses[first])
		}
		if f.reason == "" {
			continue
		}
		if !slices.Contains(reasons, f.reason) {
			reasons = append(reasons, f.reason)
			notes = append(notes, client.ArchiveNote{Next: f.next.Text, Advice: f.next, Serious: f.serious})
		}
		note := &notes[slices.Index(reasons, f.reason)]
		note.Servers = append(note.Servers, uses[i].Server)
		note.Reason = "on " + units.Some(note.Servers, serversNamed) + ", " + f.reason
	}
	return notes
}

func compareWithSetting(u *client.ArchiveUse, setting *backupmeta.Archive) remark {
	const removeTable = "remove the [archive] table from the configuration there, and reload"
	switch {
	case u.Source == client.ArchiveFromFile:
		what, serious := difference(u, &client.ArchiveUse{Archive: setting.Address, Fingerprint: setting.Fingerprint, Values: allValues(setting)})
		if what == "" {
			return remark{}
		}
		return remark{"an [archive] table overrides the cluster's archive setting with " + what, finding.Manual(removeTable), serious}
	case u.Version < setting.Version:
		return remark{"the newest archive setting has not been applied yet", finding.Advise("if this lasts, see %v", finding.Run("jobs")), true}
	case u.Problem != "":
		return remark{"the cluster's archive setting cannot be used, so volumes may lose their backups in a failover: " + u.Problem,
			finding.Manual("remove the cause there; the server tries again by itself"), true}
	}
	return remark{}
}

// compareWithTable is for a cluster without a setting. Its findings are not serious, because the operator may have
// reasons, such as a server that is only a witness, or different mount points of one directory.
func compareWithTable(u, first *client.ArchiveUse) remark {
	setOne := finding.Advise("give all servers one setting with `%v`, and remove their [archive] tables", finding.Run("backup archive set", "URL"))
	switch u.Source {
	case client.ArchiveFromNowhere:
		return remark{reason: fmt.Sprintf("there is no archive, although server %s has one", first.Server), next: setOne}
	case client.ArchiveFromFile:
		if what, _ := difference(u, first); what != "" {
			return remark{reason: fmt.Sprintf("the [archive] table differs from that of server %s by %s", first.Server, what), next: setOne}
		}
	}
	return remark{}
}

// difference says how the table of u differs from want, or returns "". It is serious if the backups of the two cannot
// continue each other. The URL and the path of the key may differ as long as they lead to the same store and key.
func difference(u, want *client.ArchiveUse) (what string, serious bool) {
	switch {
	case u.Archive != want.Archive:
		return "another archive, " + u.Archive, true
	case u.Fingerprint != want.Fingerprint:
		return "another encryption key", true
	}
	var keys []string
	for _, key := range uploader.SettingKeys() {
		if key.Name != "url" && key.Name != "key" && u.Values[key.Name] != want.Values[key.Name] {
			keys = append(keys, key.Name)
		}
	}
	if len(keys) == 0 {
		return "", false
	}
	return "another value of " + strings.Join(keys, ", "), false
}
