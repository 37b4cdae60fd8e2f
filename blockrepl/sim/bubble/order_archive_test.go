package bubble

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// The cluster's archive setting. Every URL leads to the trial's bucket, so no change may cost a backup.

const (
	setArchive = "backup archive set file:///bucket --yes"
	// missingKey is a key file that no server has.
	missingKey = "/missing.key"
)

func init() {
	kinds["backup-set"] = kind{command: (*trial).changeArchive, variants: []string{"every", "every", "missing-key"}, needs: archives}
	// Only servers with tables keep the promises about backups without the setting.
	kinds["backup-clear"] = kind{command: (*trial).clearArchive, needs: func(s *setup) bool { return archives(s) && !s.setting }}
}

// giveArchive connects a starting server to the bucket.
func (t *trial) giveArchive(m *machine, o *server.Options) {
	store := objstore.WithRetries(t.bucket.At(m.archiveLink()), 5*time.Second, nil)
	if !t.usesSetting {
		o.Archive = &uploader.Options{Store: store}
	}
	o.OpenArchive = func(s *uploader.Settings) (*uploader.Options, error) {
		if s.Key == missingKey {
			return nil, errors.New("there is no such key file")
		}
		return &uploader.Options{Settings: *s, Store: store, Every: time.Duration(s.Every)}, nil
	}
}

func (t *trial) setFirstArchive() {
	if !t.usesSetting {
		return
	}
	t.insist(func(*client.ClusterStatus) string {
		a, _ := t.typeLine(t.desk(), setArchive, patienceMax)
		return map[bool]string{true: "the archive cannot be set: " + a.stderr}[a.status != 0]
	})
	t.with(func() { t.archiveEvery = known(uploader.DefaultEvery.String()) })
}

func (t *trial) changeArchive(s *scene) *order {
	every := fmt.Sprint(1+s.rng.IntN(10), "s")
	if s.with == "missing-key" { // the ledger does not hear of this command, so the audit finds any effect
		return &order{line: setArchive + " every=11s key=" + missingKey}
	}
	return &order{line: setArchive + " every=" + every, begin: sets(t.archiveEvery, every), mustWork: true}
}

func (t *trial) clearArchive(*scene) *order {
	return &order{line: "backup archive clear --yes", begin: sets(t.archiveEvery, absent), mustWork: true}
}

// auditArchiveSetting wants the same setting on all servers, with a value that the exit statuses allow. Servers without
// a table must use it.
func (t *trial) auditArchiveSetting(status *client.ClusterStatus) string {
	seen := findings{seen: map[*fact]string{}}
	for _, note := range status.ArchiveNotes {
		if note.Serious {
			seen.objectf("%s", note.Reason)
		}
	}
	for _, m := range t.awake() {
		srv := m.process().srv
		setting := backupmeta.ArchiveIn(srv.Directory().Metadata())
		every := absent
		if setting.IsSet() {
			every = cmp.Or(setting.Values["every"], uploader.DefaultEvery.String())
		}
		if other, ok := seen.seen[t.archiveEvery]; ok && other != every {
			seen.objectf("the archive setting has every=%s on %s, and %s elsewhere", every, m.name, other)
		}
		t.with(func() { seen.see("every of the archive setting on "+m.name, t.archiveEvery, every) })
		if o := srv.Uploader().Options(); o == nil || t.usesSetting && o.Every.String() != every {
			seen.objectf("%s does not use the archive setting: %+v", m.name, srv.ArchiveSetting().Use())
		}
	}
	if seen.wrong == "" {
		t.with(seen.learn)
	}
	return seen.wrong
}
