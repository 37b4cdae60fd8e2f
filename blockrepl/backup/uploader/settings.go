package uploader

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the table [archive] of a server's configuration, or the cluster's archive setting. Does: defines the keys
// of both, validates them, and opens the archive. Goes to: Service.Use.

// Settings is the archive as the operator configures it. It holds no secrets, only the paths of their files.
//
// Each field is a key of the table [archive] and of the command `backup archive set`, whose help shows the tag "help".
type Settings struct {
	URL       string          `toml:"url" help:"the archive: file:///path, or s3://bucket/prefix?endpoint=URL&credentials=FILE"` // "" disables archiving
	Key       string          `toml:"key" help:"the file with the encryption key; without it nothing is encrypted"`
	Every     units.Duration  `toml:"every" help:"the time between two uploads of new writes"`
	Bases     units.Duration  `toml:"bases" help:"the time between two bases (full backups)"`
	Keep      units.Retention `toml:"keep" help:"backups are deleted at this age, such as 720h; 0s keeps all"`
	KeepBases int             `toml:"keep_bases" help:"this many bases are kept, however old they are"`
	Prune     string          `toml:"prune" help:"who deletes expired backups: servers, or elsewhere (blockrepl backup prune)"`
	Lock      units.Duration  `toml:"lock" help:"object lock keeps each moment undeletable this long, such as 720h; 0s is off"`
	LockMode  string          `toml:"lock_mode" help:"the mode of the object lock: compliance or governance"`
	// The remaining keys are nil unless they are set, and Values then leaves them out.
	KeepRemoved *KeptFor `toml:"keep_removed" help:"all backups of a volume are deleted this long after its removal; 0s keeps them"`
	CopyClones  *bool    `toml:"copy_clones" help:"true or false: whether a clone is uploaded even before its first write"`
	// OldStandbys has no effect. Configuration files, stored settings and scripts of earlier releases set it.
	OldStandbys *bool `toml:"old_standbys" help:"has no effect"`
}

// The values of Settings.Prune. "" means pruneOnServers.
const (
	pruneOnServers = "servers"
	pruneElsewhere = "elsewhere"
)

// lockMax bounds Settings.Lock, because nobody can shorten a lock in the mode compliance.
const lockMax = 10 * 365 * 24 * time.Hour

// DefaultSettings returns the settings of a server without an archive.
func DefaultSettings() Settings {
	return Settings{Every: units.Duration(DefaultEvery), Bases: units.Duration(DefaultBases), KeepBases: 2,
		Prune: pruneOnServers, LockMode: string(objstore.Compliance)}
}

// Problems returns the mistakes in the settings. It reads no file, and does not contact the store.
func (s *Settings) Problems() (list []error) {
	addf := func(format string, args ...any) { list = append(list, fmt.Errorf(format, args...)) }
	if s.URL == "" {
		if s.Key != "" {
			addf("archive: key without a url")
		}
		return list
	}
	if _, err := s.open(); err != nil {
		list = append(list, err)
	}
	if s.Prune != "" && s.Prune != pruneOnServers && s.Prune != pruneElsewhere {
		addf("archive: prune %q: want %s or %s", s.Prune, pruneOnServers, pruneElsewhere)
	}
	if d := time.Duration(s.Lock); d != 0 && (d < time.Minute || d > lockMax) {
		addf("archive: lock %s: want 0, which locks nothing, or 1min to ten years", s.Lock)
	}
	if mode := s.retention().Mode; mode != objstore.Compliance && mode != objstore.Governance {
		addf("archive: lock_mode %q: want %s or %s", s.LockMode, objstore.Compliance, objstore.Governance)
	}
	if d := time.Duration(s.Every); d < time.Second || d > time.Hour {
		addf("archive: every %s: want 1s to 1h", s.Every)
	}
	if d := time.Duration(s.Bases); d < time.Minute {
		addf("archive: bases %s: want 1m or more", s.Bases)
	}
	if s.Keep < 0 || s.Keep > 0 && units.Duration(s.Keep) < s.Bases {
		addf("archive: keep %s: want 0, which keeps everything, or at least %s, the time between two bases (full backups)", s.Keep, s.Bases)
	}
	if d := s.keepRemoved(); d != 0 && d < time.Minute {
		addf("archive: keep_removed %s: want 0, which keeps the backups of removed volumes, or 1min or more", *s.KeepRemoved)
	}
	if s.KeepBases < 1 {
		addf("archive: keep_bases %d: want 1 or more", s.KeepBases)
	}
	return list
}

func (s *Settings) keepRemoved() time.Duration {
	var r units.Retention
	if s.KeepRemoved == nil || s.Unclear() != nil || r.UnmarshalText([]byte(*s.KeepRemoved)) != nil {
		return 0
	}
	return time.Duration(r)
}

// Unclear returns an error if keep_removed may mean minutes or months. A command refuses such a value. In a file, or
// stored by an earlier release, it deletes nothing.
func (s *Settings) Unclear() error {
	if s.KeepRemoved == nil {
		return nil
	}
	return CheckTimes(map[string]string{"keep_removed": string(*s.KeepRemoved)})
}

// KeptFor is a units.Retention in its standard spelling, or as it was written if that is unclear.
type KeptFor string

// UnmarshalText takes what a units.Retention takes.
func (k *KeptFor) UnmarshalText(text []byte) error {
	if parse.CheckKept(string(text)) != nil {
		*k = KeptFor(text)
		return nil
	}
	var r units.Retention
	err := r.UnmarshalText(text)
	*k = KeptFor(units.Unmistakable(r.String()))
	return err
}

func (s *Settings) retention() objstore.Retention {
	return objstore.Retention{For: time.Duration(s.Lock), Mode: cmp.Or(objstore.LockMode(s.LockMode), objstore.Compliance)}
}

// open returns the store, without contacting it.
func (s *Settings) open() (objstore.Store, error) {
	store, err := objstore.Open(s.URL)
	if err != nil || s.Lock == 0 {
		return store, err
	}
	if store, err = objstore.WithRetention(store, s.retention()); err != nil {
		return nil, fmt.Errorf("archive: lock %s: %w", s.Lock, err)
	}
	return store, nil
}

// Options opens the store and reads the key. It returns nil if no archive is configured.
func (s *Settings) Options() (*Options, error) {
	if s.URL == "" {
		return nil, nil
	}
	store, err := s.open()
	if err != nil {
		return nil, err
	}
	key, err := archive.ReadKey(s.Key)
	if err != nil {
		return nil, err
	}
	return &Options{Settings: *s, Store: store, Key: key, Every: time.Duration(s.Every), Bases: time.Duration(s.Bases),
		Keep: retention.Keep{Age: time.Duration(s.Keep), Count: s.KeepBases, Removed: s.keepRemoved(), Elsewhere: s.Prune == pruneElsewhere}, Lock: s.retention(),
		CopyClones: s.CopyClones != nil && *s.CopyClones}, nil
}

// Probe tests that the archive can store, return, replace, list and delete objects with these settings. It returns
// notes on the result.
func (s *Settings) Probe(ctx context.Context) (notes []string, err error) {
	o, err := s.Options()
	if err != nil {
		return nil, err
	}
	if o == nil {
		return []string{"there is no archive to try; to set one: " + finding.Run("backup archive set", "URL").Text}, nil
	}
	warnings, err := o.Try(ctx)
	if err != nil {
		return nil, fmt.Errorf("archive: %w", err)
	}
	abilities := "replaces, lists and deletes them"
	if slices.Contains(warnings, objstore.AddOnlyWarning) {
		abilities = "replaces and lists them"
	}
	notes = []string{fmt.Sprintf("the archive %s takes objects, gives them back, %s", o.Store, abilities)}
	if o.Lock.For > 0 {
		notes = append(notes, "the archive has object lock, and the keys may extend it")
	}
	for _, warning := range warnings {
		notes = append(notes, "archive: "+warning)
	}
	return notes, nil
}

// tryMax is the timeout of Try, which uploads and downloads 32 MiB. If the store does not answer at all, Try fails much
// sooner.
const tryMax = 10 * time.Minute

// Try sends the store every kind of request that backups with these options need. The warnings name the shortcomings
// with which backups still work.
func (o *Options) Try(ctx context.Context) (warnings []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, tryMax)
	defer cancel()
	if o.Lock.For > 0 {
		if err := objstore.TryRetention(ctx, o.Store, o.Lock); err != nil {
			return nil, fmt.Errorf("the setting lock cannot work: %w", err)
		}
	}
	return inventory.Try(ctx, o.Store, o.Key, o.Keep.Prunes())
}
