package destination

import (
	"cmp"
	"errors"
	"fmt"
	"maps"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: change.go. Does: computes the next setting, and says what the change does to existing backups. It is
// pure.

// checkRequest returns an error if the request is malformed, whatever the present setting is.
func checkRequest(q *client.SetArchiveRequest) error {
	url, named := q.Values["url"]
	switch {
	case q.Clear && len(q.Values) > 0:
		return errors.New("a request cannot both clear the archive setting and set values")
	case named && url == "":
		return finding.Errorf("the url is empty; to switch backups off: %v", finding.Run("backup archive clear"))
	}
	_, err := uploader.ParseSettings(q.Values)
	return cmp.Or(err, uploader.CheckTimes(q.Values))
}

// nextValues applies the changes to the values of the present setting, and validates the result.
func nextValues(present, changes map[string]string) (map[string]string, uploader.Settings, error) {
	values := map[string]string{}
	maps.Copy(values, present)
	maps.Copy(values, changes)
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	settings, err := uploader.ParseSettings(values)
	if err != nil {
		return nil, settings, err
	}
	if settings.URL == "" {
		return nil, settings, errors.New("the cluster has no archive setting yet, so the URL is needed too, such as s3://bucket/prefix")
	}
	if problems := settings.Problems(); len(problems) > 0 {
		return nil, settings, problems[0]
	}
	spelled := settings.Values()
	for name := range values {
		values[name] = spelled[name] // so that 60m and 1h are the same setting
	}
	return values, settings, nil
}

// allValues returns the values of a setting together with the defaults. It is empty if there is no setting.
func allValues(setting *backupmeta.Archive) map[string]string {
	values := map[string]string{}
	if setting.IsSet() {
		defaults := uploader.DefaultSettings()
		values = defaults.Values()
		maps.Copy(values, setting.Values)
	}
	return values
}

// isSame reports whether two settings differ in nothing but their versions.
func isSame(a, b *backupmeta.Archive) bool {
	return a.Fingerprint == b.Fingerprint && maps.Equal(allValues(a), allValues(b))
}

// consequences says what the change from was to next does to existing backups. holdsBackups says whether the archive of
// next already has backups of this cluster's volumes.
func consequences(was, next *backupmeta.Archive, holdsBackups bool) (list []string) {
	// A key that only a later release knows leaves the defaults here, which keep the most.
	before, _ := uploader.ParseSettings(was.Values)
	after, _ := uploader.ParseSettings(next.Values)
	moves := was.Address != next.Address
	switch {
	case was.IsSet() && !next.IsSet():
		list = append(list, "the servers stop making backups, except those with an [archive] table in their files")
	case was.IsSet() && moves:
		list = append(list, fmt.Sprintf("each volume is uploaded whole to %s, and cannot be restored from there until that upload has finished", next.Address))
	}
	if was.IsSet() && moves {
		list = append(list, fmt.Sprintf("the backups in %s stay there, but get no more writes and never expire, and standbys that follow them fall behind; "+
			"restoring them needs the option --archive with the former URL", was.Address))
	}
	switch {
	case !was.IsSet() || was.Fingerprint == next.Fingerprint:
	case was.Fingerprint == "":
		list = append(list, "new backups are encrypted, and cannot be read without the key; existing backups stay unencrypted")
	default:
		list = append(list, fmt.Sprintf("existing backups can be read only with the former key, which was in %s: keep that key, and name it with --key", before.Key))
		if next.IsSet() && next.Fingerprint == "" {
			list = append(list, "new backups are not encrypted")
		}
	}
	for _, what := range deletions(was, next, holdsBackups) {
		list = append(list, "this deletes "+what)
	}
	if moves {
		before = uploader.Settings{} // the former lock does not apply to this archive
	}
	return append(list, lockConsequences(&before, &after)...)
}

// deletions names the backups that the setting next deletes, and that the setting was has kept.
func deletions(was, next *backupmeta.Archive, holdsBackups bool) (list []string) {
	before, _ := uploader.ParseSettings(was.Values)
	after, _ := uploader.ParseSettings(next.Values)
	if was.Address != next.Address {
		if !holdsBackups {
			return nil
		}
		before = uploader.Settings{} // the former expiry does not apply to this archive
	}
	if after.KeepsLessThan(&before) {
		list = append(list, fmt.Sprintf("the backups in %s that are older than %s, except the newest %d bases (full backups) of each volume",
			next.Address, after.Keep, after.KeepBases))
	}
	if text := after.RemovedExpiry(&before); text != "" {
		list = append(list, text)
	}
	return list
}

// lockConsequences says what a change of the object lock does to the backups in one archive.
func lockConsequences(before, after *uploader.Settings) (list []string) {
	isFinal := func(s *uploader.Settings) bool { return s.Lock > 0 && s.LockMode == string(objstore.Compliance) }
	if isFinal(after) && (!isFinal(before) || after.Lock > before.Lock) {
		list = append(list, fmt.Sprintf("the backups are locked for %s to %s, and nobody can shorten that lock or free their space sooner, not even the bucket's owner",
			after.Lock, 2*after.Lock))
	}
	switch {
	case before.Lock > 0 && after.Lock == 0:
		list = append(list, "new backups are not locked, and the locks of existing backups are no longer extended")
	case after.Lock < before.Lock:
		list = append(list, fmt.Sprintf("new backups are locked for only %s instead of %s", after.Lock, before.Lock))
	}
	if before.Lock > 0 && !isFinal(before) && isFinal(after) {
		list = append(list, "existing objects keep the mode governance, and `backup status` exits with 4 while backups need them; a new address avoids that")
	}
	if isFinal(before) && after.Lock > 0 && !isFinal(after) {
		list = append(list, "a key with the permission to bypass governance can delete new backups")
	}
	return list
}

// passedOver returns warnings about the servers that will not use the setting next, or have not tried it.
func passedOver(next *backupmeta.Archive, uses []client.ArchiveUse) (warnings []string) {
	servers := map[client.ArchiveSource][]string{}
	for _, u := range uses {
		if !u.Door {
			servers[u.Source] = append(servers[u.Source], u.Server)
		}
	}
	add := func(source client.ArchiveSource, format string) {
		if len(servers[source]) > 0 {
			warnings = append(warnings, fmt.Sprintf(format, units.Some(servers[source], serversNamed)))
		}
	}
	add(client.ArchiveFromFile, "on %s, the [archive] table of the configuration wins until you remove that table and reload")
	if next.IsSet() {
		add(client.ArchiveUnknown, "the setting may be untried on %s, for lack of an answer; `blockrepl status` will say if it does not work there")
	}
	return warnings
}
