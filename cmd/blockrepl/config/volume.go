package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: a [[volume]] section, or the flag --volume. Does: reads the volume's name and size, and has package
// option read the rest. Goes to: check.go, and options.go.

// Volume describes a volume that the configuration asks to create. Once the volume exists, only commands change it. The
// struct tags are used only to encode the answer to GET /v1/config.
type Volume struct {
	Name       string   `toml:"name"`
	Size       Size     `toml:"size"`
	Servers    []string `toml:"servers"`
	Witnesses  []string `toml:"witnesses"`
	Async      []string `toml:"async"`
	OnDegraded string   `toml:"on_degraded"`
	Keep       Size     `toml:"keep"`
	Shared     bool     `toml:"shared"`
	Image      string   `toml:"image"`
	// History duplicates the history entry of Options, because readers of GET /v1/config expect this key.
	History string `toml:"history"`
	// Options holds the volume's options that have no field above, and history.
	Options option.Values `toml:"options,omitempty"`

	heals bool // it heals by default, because the section names neither servers nor an image
}

// volumeKeys returns the valid keys of a [[volume]] section.
func volumeKeys() []string {
	return append([]string{"name", "size"}, option.Names(option.Except(option.Group))...)
}

// errUnknownKey means that a key is not valid in a [[volume]] section.
var errUnknownKey = errors.New("unknown key")

// volumeInput collects the keys of one volume.
type volumeInput struct {
	option.Input
	name string
	size Size
}

func (in *volumeInput) add(key, text string) (err error) {
	in.Stored = true
	switch o := option.Find(key); {
	case strings.EqualFold(key, "name"):
		in.name = text
	case strings.EqualFold(key, "size"):
		in.size, err = ParseSize(text)
	case o == nil:
		err = errUnknownKey
	case o.Name == option.Group: // a section creates its volume unattended, so nothing could refuse the group then
		err = fmt.Errorf("a configuration cannot put a volume into a group; when the volume exists, type `blockrepl volume set VOLUME group=%s`", text)
	case text == "", text == "0" && o.Name == option.Keep: // an empty value and keep = 0 both select the default
	case strings.EqualFold(text, "unlimited") && (o.Name == option.Snapshots || o.Name == option.Follow):
		// Read "unlimited" as off, with a warning. Commands reject the word here, but 0.4.0 accepted it, and files
		// written for 0.4.0 must still start a server.
		err = in.Add(key, option.Off)
		in.Warnings = append(in.Warnings, fmt.Sprintf("%s=%s is read as off", o.Name, text))
	default:
		err = in.Add(key, text)
	}
	return err
}

// addVolume appends the volume that in describes.
func (c *Config) addVolume(in *volumeInput) {
	var q client.CreateRequest
	option.Fill(&q, in.Values)
	c.Volumes = append(c.Volumes, Volume{Name: in.name, Size: in.size, Servers: q.Servers, Witnesses: q.Witnesses, Async: q.Async,
		OnDegraded: q.OnDegraded, Keep: Size(q.KeepBytes), Shared: q.Shared, Image: q.Image, History: cmp.Or(in.Values[option.History], option.Off),
		Options: in.Values.Only(option.Except(option.Servers, option.Witnesses, option.Async, option.OnDegraded, option.Keep, option.Shared, option.Image))})
	for _, warning := range in.Warnings {
		c.slips = append(c.slips, fmt.Sprintf("volume %q: %s", in.name, warning))
	}
}

// Slips returns a warning for each option whose value is valid, but is probably a typo. The warning says how the
// value was read.
func (c *Config) Slips() []string {
	if archive := c.EffectiveArchive(); archive.Unclear() != nil {
		return append(slices.Clip(c.slips), fmt.Sprintf("%v; until then the backups of removed volumes are kept", archive.Unclear()))
	}
	return c.slips
}

// readVolumes adds the decoded [[volume]] sections to c. text is the file's content, which gives errors their line
// numbers.
func (c *Config) readVolumes(text string, sections []map[string]any) (p problems) {
	for i, section := range sections {
		var in volumeInput
		for _, key := range slices.Sorted(maps.Keys(section)) {
			err := in.add(key, textOf(section[key]))
			if errors.Is(err, errUnknownKey) {
				err = fmt.Errorf("%w %q%s", err, "volume."+key, term.DidYouMean(key, volumeKeys()))
			}
			if err != nil {
				p.addf("%s:%d: %w", c.Source(), lineOf(textFromSection(text, i), toml.Key{"volume", key}), err)
			}
		}
		c.addVolume(&in)
	}
	return p
}

// textOf spells a TOML value as on a command line: ["a", "b"] is a,b, and { daily = 7 } is daily:7.
func textOf(value any) string {
	var words []string
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			words = append(words, textOf(item))
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			words = append(words, key+":"+textOf(value[key]))
		}
	default:
		return fmt.Sprint(value)
	}
	return strings.Join(words, ",")
}

// textFromSection returns text with the lines before the index-th [[volume]] section blanked, so that lineOf finds a
// key of that section.
func textFromSection(text string, index int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if m := sectionLine.FindStringSubmatch(line); m == nil || !strings.EqualFold(m[1], "volume") {
			continue
		}
		if index == 0 {
			return strings.Repeat("\n", i) + strings.Join(lines[i:], "\n")
		}
		index--
	}
	return text
}

// readVolumeFlag reads "vol0 size=1GiB servers=a,b,c".
func (c *Config) readVolumeFlag(s string) error {
	words := option.JoinLists(strings.Fields(s))
	if len(words) == 0 || strings.Contains(words[0], "=") {
		return term.Usagef("--volume %q: want 'NAME size=1GiB servers=a,b,c'", s)
	}
	in := volumeInput{name: words[0]}
	for _, word := range words[1:] {
		key, text, _ := strings.Cut(word, "=")
		if key == option.Shared {
			text = cmp.Or(text, "yes")
		}
		if err := in.add(key, text); errors.Is(err, errUnknownKey) {
			return term.Usagef("--volume %q: %w %q%s", s, err, key, term.DidYouMean(key, volumeKeys()))
		} else if err != nil {
			return term.Usagef("--volume %q: %w", s, err)
		}
	}
	c.addVolume(&in)
	return nil
}

// Values returns all the options of the volume.
func (v *Volume) Values() option.Values {
	return v.Options.With(option.Of(&client.CreateRequest{Servers: v.Servers, Witnesses: v.Witnesses, Async: v.Async,
		OnDegraded: v.OnDegraded, KeepBytes: int64(v.Keep), Shared: v.Shared, Image: v.Image}))
}

// isPlaced reports whether the cluster chooses the volume's servers.
func (v *Volume) isPlaced() bool { return len(v.Servers) == 0 && v.Options.ChoosesServers() }

// all returns the ids of all servers that the volume's configuration names: its copies, witnesses and asynchronous
// copies.
func (v *Volume) all() []string { return slices.Concat(v.Servers, v.Witnesses, v.Async) }

// copies returns the members that hold data.
func (v *Volume) copies() []string { return slices.Concat(v.Servers, v.Async) }

// ImagePath returns the path of the volume's image, given the data directory.
func (v *Volume) ImagePath(data string) string {
	if v.Image == "" {
		return datadir.ImageFile(data, v.Name)
	}
	return filepath.Clean(v.Image)
}
