package uploader

import (
	"encoding"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// Comes from: the command `backup archive set`, and the cluster's directory. Does: converts between Settings and their
// keys and values as text. It goes by the fields' tags, so a new field needs no code here. Goes to: package destination.

// SettingKey describes one key of Settings.
type SettingKey struct{ Name, Help string }

// SettingKeys returns the keys of Settings, in the order of the fields.
func SettingKeys() (keys []SettingKey) {
	for f := range reflect.TypeFor[Settings]().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("toml"), ",")
		keys = append(keys, SettingKey{name, f.Tag.Get("help")})
	}
	return keys
}

// Values returns the value of each key as text. It omits the keys that are empty.
func (s *Settings) Values() map[string]string {
	values := map[string]string{}
	for i, key := range SettingKeys() {
		field := reflect.Indirect(reflect.ValueOf(s).Elem().Field(i))
		if !field.IsValid() { // a nil pointer
			continue
		}
		if text := fmt.Sprint(field.Interface()); text != "" {
			values[key.Name] = text
		}
	}
	for _, name := range []string{"keep", "lock"} {
		values[name] = units.Unmistakable(values[name])
	}
	return values
}

// CheckTimes refuses the typed values of keys after whose time backups can be deleted, if their "m" may mean months.
func CheckTimes(values map[string]string) error {
	for _, name := range []string{"keep", "keep_removed", "lock"} {
		if err := parse.CheckKept(values[name]); err != nil {
			return fmt.Errorf("archive: %s %q: %w", name, values[name], err)
		}
	}
	return nil
}

// ParseSettings returns the default settings with the given keys changed. An empty value keeps the default. It checks
// each value by itself, and leaves the rules between the keys to Problems. An error never quotes the URL or the path of
// the key, because the operator may have typed a secret there.
func ParseSettings(values map[string]string) (Settings, error) {
	s := DefaultSettings()
	var names []string
	for _, key := range SettingKeys() {
		names = append(names, key.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		i := slices.Index(names, name)
		if i < 0 {
			return s, fmt.Errorf("archive: unknown key %.16q; want one of %s", name, strings.Join(names, ", "))
		}
		if values[name] == "" {
			continue
		}
		if err := parseField(reflect.ValueOf(&s).Elem().Field(i), values[name]); err != nil {
			return s, fmt.Errorf("archive: %s: %w", name, err)
		}
	}
	return s, s.checkPaths()
}

func parseField(field reflect.Value, text string) error {
	if field.Kind() == reflect.Pointer {
		field.Set(reflect.New(field.Type().Elem()))
		field = field.Elem()
	}
	if parser, ok := field.Addr().Interface().(encoding.TextUnmarshaler); ok {
		return parser.UnmarshalText([]byte(text))
	}
	switch field.Kind() {
	case reflect.String:
		field.SetString(text)
	case reflect.Int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return errors.New("want a whole number")
		}
		field.SetInt(int64(n))
	case reflect.Bool:
		if text != "true" && text != "false" {
			return errors.New("want true or false")
		}
		field.SetBool(text == "true")
	default:
		panic(fmt.Sprintf("blockrepl: bug: a setting of the archive has the type %s, which cannot be parsed", field.Type()))
	}
	return nil
}

// checkPaths refuses a malformed URL, and any value in the place of a file that is not an absolute path. Such a value
// may be the secret itself, and a relative path would depend on each server's working directory.
func (s *Settings) checkPaths() error {
	if s.Key != "" && !filepath.IsAbs(s.Key) {
		return errors.New("archive: key: want the absolute path of the file that holds the key on every server, and not the key itself")
	}
	if s.URL == "" {
		return nil
	}
	if _, err := objstore.Open(s.URL); err != nil {
		return err
	}
	if file := objstore.CredentialsFile(s.URL); file != "" && !filepath.IsAbs(file) {
		return errors.New("archive: credentials: want the absolute path of the file that holds the credentials on every server")
	}
	return nil
}

// Prunes reports whether servers with these settings delete expired backups.
func (s *Settings) Prunes() bool { return s.Keep > 0 && s.Prune != pruneElsewhere }

// KeepsLessThan reports whether s deletes backups that the settings was have kept in the same archive.
func (s *Settings) KeepsLessThan(was *Settings) bool {
	return s.Prunes() && (!was.Prunes() || s.Keep < was.Keep || s.KeepBases < was.KeepBases)
}

// RemovedExpiry names the backups of removed volumes that s deletes and the settings was have kept, or returns "".
func (s *Settings) RemovedExpiry(was *Settings) string {
	expires := func(s *Settings) bool { return s.keepRemoved() > 0 && s.Prune != pruneElsewhere }
	if !expires(s) || expires(was) && was.keepRemoved() <= s.keepRemoved() {
		return ""
	}
	return fmt.Sprintf("all backups and snapshots of the volumes that were removed, or given up as lost, more than %s ago", *s.KeepRemoved)
}
