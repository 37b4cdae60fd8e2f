package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/urfave/cli/v2"
)

// Comes from: the file, the environment and flags. Does: decodes, overrides, completes. Goes to: check.go.

// DefaultFile is the configuration that commands consult when --config is not given.
const DefaultFile = "/etc/blockrepl/blockrepl.toml"

// MaxBytes bounds the file's size. Seven servers with hundreds of volumes need only tens of KiB.
const MaxBytes = 1 << 20

// Load reads the --config file, if any, applies the environment and flags, and validates the result. The
// error lists every problem.
func Load(c *cli.Context) (*Config, error) {
	if err := checkEnvTypos(os.Environ(), c.Command.Flags); err != nil {
		return nil, err
	}
	cfg := Default()
	if path := c.String("config"); path != "" {
		if err := cfg.ReadFile(path); err != nil {
			return nil, err
		}
	}
	if err := cfg.override(c); err != nil {
		return nil, err
	}
	cfg.Complete()
	if problems := cfg.Check(); len(problems) > 0 {
		f := &term.Failure{Code: term.ExitUsage, Err: cfg.JoinErrors(problems)}
		if cfg.Path == "" {
			f.Next = "name a file with --config, or give the missing values as options"
			if next := SetupHint(); next != "" && cfg.Cluster == "" {
				f.Next += "; " + next
			}
		}
		return nil, f
	}
	return cfg, nil
}

// UseDefaultFile sets --config to path if that exists, unless the flags or the environment configure a server.
func UseDefaultFile(c *cli.Context, path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) || c.String("config") != "" || c.String("cluster") != "" {
		return nil
	}
	return c.Set("config", path)
}

// checkEnvTypos rejects variables that nearly match a flag's: ignoring BLOCKREPL_NBDTLS=require would serve
// without TLS. Other unknown names are allowed, because Kubernetes sets BLOCKREPL_PORT and the like for a
// service of that name.
func checkEnvTypos(environ []string, flags []cli.Flag) error {
	known := map[string]bool{}
	for _, f := range flags {
		if d, ok := f.(cli.DocGenerationFlag); ok {
			for _, name := range d.GetEnvVars() {
				known[strings.TrimPrefix(name, EnvPrefix)] = true
			}
		}
	}
	for _, e := range environ {
		name, ours := strings.CutPrefix(e, EnvPrefix)
		name, value, _ := strings.Cut(name, "=")
		if !ours || value == "" || known[name] {
			continue
		}
		for _, near := range slices.Sorted(maps.Keys(known)) {
			if term.EditDistance(name, near) <= min(2, len(near)/3) {
				return term.Usagef("unknown variable %s%s in the environment (did you mean %s%s?)", EnvPrefix, name, EnvPrefix, near)
			}
		}
	}
	return nil
}

// JoinErrors joins problems, one per line, each prefixed with the file name.
func (c *Config) JoinErrors(problems []error) error {
	located := make([]error, len(problems))
	for i, p := range problems {
		located[i] = fmt.Errorf("%s: %w", c.Source(), p)
	}
	return errors.Join(located...)
}

// ReadFile decodes the file at path into c.
func (c *Config) ReadFile(path string) error {
	text, err := ReadText(path)
	if err != nil {
		f := &term.Failure{Code: term.ExitUsage, Err: fmt.Errorf("config: %w", err), Transient: true}
		if errors.Is(err, fs.ErrNotExist) {
			f.Next = SetupHint()
		}
		return f
	}
	c.Path = path
	return c.Parse(text)
}

// ReadText returns the content of a file of at most MaxBytes.
func ReadText(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, MaxBytes+1)) // limit the read, because Stat gives no size for a device
	if err == nil && len(text) > MaxBytes {
		err = fmt.Errorf("%s: larger than %d bytes: this is not a configuration", path, MaxBytes)
	}
	return string(text), err
}

// Parse decodes TOML into c. It rejects unknown keys, reporting the line and the closest valid key, and keys that
// differ only in case.
func (c *Config) Parse(text string) error {
	where := c.Source()
	file := struct {
		*Config
		Volumes []map[string]any `toml:"volume"` // shadows Config.Volumes, so that readVolumes can parse the sections
	}{Config: c}
	meta, err := toml.Decode(text, &file)
	if perr, ok := errors.AsType[toml.ParseError](err); ok {
		// The library's text repeats the position; Message alone lacks the key
		// when a value does not fit its type.
		message := perr.Message
		lines := strings.Split(text, "\n")
		line := lines[min(max(perr.Position.Line, 1), len(lines))-1]
		switch space := oddSpace.FindStringSubmatch(line); {
		case space != nil:
			message = fmt.Sprintf("this line has the character %U, which only looks like a space; replace it with a space", []rune(space[1])[0])
		case unquoted.MatchString(line):
			message = `put a number with a unit in quotes, such as "2s" or "1GiB"`
		case perr.LastKey != "":
			message = fmt.Sprintf("key %q: %s", perr.LastKey, message)
		}
		return term.Usagef("%s:%d: %s", where, perr.Position.Line, message)
	}
	if err != nil {
		// The library reports type mismatches only as text.
		if m := otherType.FindStringSubmatch(err.Error()); m != nil && m[3] == "slice" {
			return term.Usagef("%s:%s: key %q: want a list, as [\"…\"]", where, m[1], m[2])
		} else if m != nil {
			return term.Usagef("%s:%s: key %q: want a %s", where, m[1], m[2], m[3])
		}
		return term.Usagef("%s: %w", where, err)
	}
	c.FixedTimeout = c.FixedTimeout || meta.IsDefined("peer_timeout")
	var sections map[string]any
	_, _ = toml.Decode(text, &sections) // cannot fail, because the same text was decoded above
	for key := range sections {
		// The decoder would silently ignore a place that is not a table.
		if _, labels := sections[key].(map[string]any); !labels && strings.EqualFold(key, "place") {
			return term.Usagef(`%s: key "place": want labels, as { zone = "north", rack = "r7" }`, where)
		}
	}
	for key, n := range map[string]int{"connections": c.Limits.Connections, "handshakes": c.Limits.Handshakes} {
		if n < 1 && meta.IsDefined("limits", key) {
			return term.Usagef("%s: limits: %s %d must be at least 1", where, key, n)
		}
	}
	var problems []error
	for _, pair := range clashes(keyedValue{value: sections}) {
		problems = append(problems, fmt.Errorf("%s:%d: %q and %q are the same key, and only one of them would count: spell it in lower case everywhere",
			where, lineOf(text, pair[0]), pair[0].String(), pair[1].String()))
	}
	if len(problems) == 0 {
		problems = c.readVolumes(text, file.Volumes)
	}
	seen := map[string]bool{}
	for _, key := range meta.Undecoded() {
		if strings.EqualFold(key[0], "volume") {
			continue
		}
		if seen[key.String()] || len(key) > 1 && seen[toml.Key(key[:len(key)-1]).String()] {
			continue // report an unknown section once, and not each of its keys
		}
		seen[key.String()] = true
		known := Keys(key[:len(key)-1])
		problems = append(problems, fmt.Errorf("%s:%d: unknown key %q%s",
			where, lineOf(text, key), key.String(), term.DidYouMean(key[len(key)-1], known)))
	}
	if len(problems) > 0 {
		return &term.Failure{Code: term.ExitUsage, Err: errors.Join(problems...)}
	}
	return nil
}

// Keys returns the valid keys of the TOML table at path, or the top-level keys if path is empty.
func Keys(path []string) []string {
	if slices.Equal(path, []string{"volume"}) {
		return volumeKeys()
	}
	return knownKeys(reflect.TypeFor[Config](), path)
}

// knownKeys lists the keys of the table at path.
func knownKeys(t reflect.Type, path toml.Key) []string {
	for t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	var keys []string
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("toml"), ",")
		if name == "" || name == "-" {
			continue
		}
		if len(path) > 0 && name == path[0] {
			return knownKeys(f.Type, path[1:])
		}
		keys = append(keys, name)
	}
	if len(path) > 0 {
		return nil
	}
	return keys
}

var (
	sectionLine = regexp.MustCompile(`^\s*\[\[?\s*([^\[\]]+?)\s*\]\]?\s*(?:#.*)?$`)
	// oddSpace finds a non-breaking or an invisible space outside of strings and comments. Text from web pages has them.
	oddSpace  = regexp.MustCompile(`^(?:[^"'#]|"[^"]*"|'[^']*')*?([\x{A0}\x{2000}-\x{200B}\x{202F}\x{3000}])`)
	unquoted  = regexp.MustCompile(`=\s*[0-9.]+\s*[A-Za-z]+\s*(?:#.*)?$`)
	otherType = regexp.MustCompile(`^toml: line (\d+) \(last key "(.+)"\): incompatible types: .* destination has type (\S+)$`)
	keyLine   = regexp.MustCompile(`^\s*([A-Za-z0-9_."'-]+)\s*=`)
)

// lineOf returns a key's 1-based line, which the decoder does not report, or 0 if it is not found. Keys in
// inline tables are matched by name alone.
func lineOf(text string, key toml.Key) int {
	section := ""
	byName := 0
	last := key[len(key)-1]
	inline := regexp.MustCompile(`(^|[\s{,])"?` + regexp.QuoteMeta(last) + `"?\s*=`)
	for i, line := range strings.Split(text, "\n") {
		if m := sectionLine.FindStringSubmatch(line); m != nil {
			section = strings.ReplaceAll(m[1], `"`, "") + "."
			if section == key.String()+"." {
				return i + 1
			}
			continue
		}
		if m := keyLine.FindStringSubmatch(line); m != nil && section+strings.Trim(m[1], `"'`) == key.String() {
			return i + 1
		}
		if byName == 0 && inline.MatchString(line) {
			byName = i + 1
		}
	}
	return byName
}

// SetupHint suggests setup or join on an unconfigured host. It returns "" if the host has or had a server.
func SetupHint() string {
	for _, name := range []string{"CONFIG", "CLUSTER", "ID"} { // containers are configured through the environment
		if os.Getenv(EnvPrefix+name) != "" {
			return ""
		}
	}
	for _, path := range []string{DefaultFile, datadir.JournalDir(Default().Data)} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			return ""
		}
	}
	return "this host has no configuration yet: `blockrepl setup` makes a new cluster, `blockrepl join` adds this host to one"
}
