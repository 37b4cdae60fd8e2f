package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// unapplied lists the settings in a file that the running server does not follow.
type unapplied struct {
	restart []string // keys that are read only at startup
	command []string // volume settings, each with the command that changes it
	created []string // volume settings that cannot be changed to the file's value
	members []string // messages about volumes whose members differ from the file
	ignored []string // messages about the sections of removed or renamed volumes, which changeVolumes logs at a reload
	deletes string   // a warning about the backups that a reload would delete, or ""

	file *config.Config // the newly read configuration
}

// warn logs one summary line, plus one for each volume whose members differ.
func (l *unapplied) warn(log *slog.Logger) {
	var args []any
	if len(l.restart) > 0 {
		args = append(args, "need_restart", strings.Join(l.restart, ", "))
	}
	if len(l.command) > 0 {
		args = append(args, "by_command", strings.Join(l.command, "; "))
	}
	if len(l.created) > 0 {
		args = append(args, "as_created", strings.Join(l.created, ", "))
	}
	if len(args) > 0 {
		log.Warn("part of the configuration is not in force", args...)
	}
	for _, text := range l.members {
		log.Warn(text)
	}
	if l.deletes != "" {
		log.Warn(l.deletes)
	}
}

// volumeStatusWait bounds the wait for the volumes' status.
const volumeStatusWait = 2 * time.Second

// lines formats the differences for check --reload.
func (l *unapplied) lines() (lines []string) {
	if len(l.restart) > 0 {
		lines = append(lines, "a reload does not change this; restart the server: "+strings.Join(l.restart, ", "))
	}
	for _, c := range l.command {
		lines = append(lines, "a reload does not change this; type the command: "+c)
	}
	if len(l.created) > 0 {
		lines = append(lines, "a volume keeps its own value, whatever this file says: "+strings.Join(l.created, ", "))
	}
	if l.deletes != "" {
		lines = append(lines, l.deletes)
	}
	return slices.Concat(lines, l.members, l.ignored)
}

// backupsDeletedBy describes the backups that are deleted if the archive's retention changes from was to next, or
// returns "".
func backupsDeletedBy(was, next *config.Archive) string {
	var deleted []string
	if next.KeepsLessThan(was) {
		deleted = append(deleted, fmt.Sprintf("the server deletes the backups that are older than %s, except the newest %d bases (full backups) of each volume", next.Keep, next.KeepBases))
	}
	if text := next.RemovedExpiry(was); text != "" {
		deleted = append(deleted, text)
	}
	if next.URL == "" || next.URL != was.URL || deleted == nil {
		return ""
	}
	return "the archive keeps less than before: " + strings.Join(deleted, "; ")
}

// volumeState returns a volume's status, or nil if the server has no such volume.
type volumeState func(ctx context.Context, name string) *client.VolumeStatus

// findUnapplied compares next with the running configuration and the volumes' current settings.
func findUnapplied(ctx context.Context, running, next *config.Config, has volumeState) unapplied {
	ctx, cancel := context.WithTimeout(ctx, volumeStatusWait)
	defer cancel()
	l := unapplied{file: next, deletes: backupsDeletedBy(new(running.EffectiveArchive()), new(next.EffectiveArchive()))}
	l.restart = differing("", reflect.ValueOf(*running), reflect.ValueOf(*next))
	if running.FixedTimeout != next.FixedTimeout && running.PeerTimeout == next.PeerTimeout && next.PeerTimeout == config.Default().PeerTimeout {
		// Adding or removing the key changes the wait for a silent host, even with the default value.
		l.restart = append(l.restart, "peer_timeout")
	}
	l.restart = append(l.restart, fixedAddresses(running, next)...)
	if running.NBDTLS.Mode != next.NBDTLS.Mode {
		l.restart = append(l.restart, "nbd_tls")
	}
	if fixedPeers(running, next) {
		l.restart = append(l.restart, "peer_tls")
	}
	was := running.LocalVolumes()
	will := next.LocalVolumes()
	ignored := next.IgnoredSections()
	for _, v := range will {
		if text := ignored[v.Name]; text != "" {
			if has(ctx, v.Name) != nil {
				l.members = append(l.members, text)
			} else {
				l.ignored = append(l.ignored, text)
			}
			continue
		}
		if i := indexOf(was, v.Name); i >= 0 {
			l.volume(running.ID, running.Data, was[i], v, created(has(ctx, v.Name)))
		} else if st := created(has(ctx, v.Name)); st != nil { // the volume is new in the file, but a command has already created it
			l.volume(running.ID, running.Data, v, v, st)
		} // otherwise the reload creates it
	}
	return l
}

// comparedElsewhere lists the keys that have their own comparison or take effect immediately.
var comparedElsewhere = []string{"nbd", "admin", "metrics", "metrics_from", "peers", "insecure", "nbd_tls", "peer_tls", "server", "volume", "disk", "log_level", "host",
	"certificates", "hook", "balance", "place", "tags", "moves_per_server", "moves_per_cluster", "overcommit", "archive"}

// differing returns the TOML keys whose values differ between two configuration structs, except those in
// comparedElsewhere.
func differing(prefix string, a, b reflect.Value) (keys []string) {
	for i := range a.NumField() {
		key, _, _ := strings.Cut(a.Type().Field(i).Tag.Get("toml"), ",")
		switch {
		case key == "" || key == "-" || prefix == "" && slices.Contains(comparedElsewhere, key):
		case a.Field(i).Kind() == reflect.Struct:
			keys = append(keys, differing(prefix+key+".", a.Field(i), b.Field(i))...)
		case !reflect.DeepEqual(a.Field(i).Interface(), b.Field(i).Interface()):
			keys = append(keys, prefix+key)
		}
	}
	return keys
}

func indexOf(list []config.Volume, name string) int {
	return slices.IndexFunc(list, func(v config.Volume) bool { return v.Name == name })
}

// ownState returns a volumeState for this process's volumes.
func ownState(api *admin.API) volumeState {
	return func(ctx context.Context, name string) *client.VolumeStatus {
		st, ok := api.Volume(ctx, name)
		if !ok || st.Name != name { // name is a former name of the volume
			return nil
		}
		return &st
	}
}

// created returns st, or nil if the volume has not been created or did not respond.
func created(st *client.VolumeStatus) *client.VolumeStatus {
	if st == nil || len(st.Members) == 0 || st.Last == 0 {
		return nil
	}
	return st
}

// volume adds to l the settings in next, a volume's section of the new file, that a reload would not apply. was is the
// section in the running configuration, and has is the volume's status or nil.
func (l *unapplied) volume(self, data string, was, next config.Volume, has *client.VolumeStatus) {
	key := func(name string) string { return "volume." + next.Name + "." + name }
	if has == nil { // not created yet; creation will use the configuration from startup
		l.restart = append(l.restart, differing("volume."+next.Name+".", reflect.ValueOf(was), reflect.ValueOf(next))...)
		return
	}
	if was.ImagePath(data) != next.ImagePath(data) {
		l.restart = append(l.restart, key("image"))
	}
	if size := int64(next.Size); has.SizeBytes == 0 { // a witness holds no data, and does not know the size
	} else if size > has.SizeBytes {
		l.command = append(l.command, fmt.Sprintf("%s: %v", key("size"), finding.Run("volume resize", next.Name, next.Size.String())))
	} else if size < has.SizeBytes {
		l.created = append(l.created, fmt.Sprintf("%s (has %s)", key("size"), config.Size(has.SizeBytes))) // a volume never shrinks
	}
	wanted := next.Values()
	now := option.OfStatus(has)
	if next.Keep.Sectors() == config.Size(has.KeepBytes).Sectors() { // servers before 0.2.0 did not round 100MB to sectors
		delete(wanted, option.Keep)
	}
	if wanted[option.History] == option.Off { // not worth a warning: the example file has always turned history off
		delete(wanted, option.History)
	}
	for _, name := range option.Names(option.Settable) {
		if value := wanted[name]; value != "" && value != now[name] {
			l.command = append(l.command, key(name)+": "+option.Values{name: value}.Command(next.Name))
		}
	}
	if text := next.MembersWarning(self, l.file, has.Roster); text != "" {
		l.members = append(l.members, text)
	}
	if next.Shared != has.Shared {
		l.created = append(l.created, fmt.Sprintf("%s (has %v)", key("shared"), has.Shared))
	}
}
