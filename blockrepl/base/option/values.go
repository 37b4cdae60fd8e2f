package option

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// Values holds the options that were given, by name. Each value has its standard spelling, which Input reads back
// unchanged, so equal values have equal texts.
type Values map[string]string

// Input collects the options that a person typed. The zero value is ready for use.
type Input struct {
	Values Values
	// Warnings has an entry for each value that is valid but probably a mistake. The entry says how the value was
	// understood.
	Warnings []string
	// Stored is set if the text comes from a file that an earlier release may have accepted. An "m" that may mean months
	// is then read as minutes, with a warning.
	Stored bool
}

// Add parses text as the value of the named option, and adds it to in.Values. An error includes the option's name.
func (in *Input) Add(name, text string) error {
	o := Find(name)
	if o == nil {
		return fmt.Errorf("unknown option %q; the options are %s", name, strings.Join(Names(Any), ", "))
	}
	if in.Values[o.Name] != "" {
		return fmt.Errorf("%s is given twice", o.Name)
	}
	text = strings.TrimSpace(text)
	value, warning, err := o.kind.parse(text)
	if o.Name == Keep && err == nil && value.(int64) < KeepMin { // checked here and not in parse, because the admin API accepts less
		err = fmt.Errorf("want at least %s", units.Exact(KeepMin))
	}
	if p, ok := o.kind.(period); ok && err == nil && p.mayBeMonths(time.Duration(value.(int64))*time.Second) {
		if unclear := parse.CheckKept(text); unclear != nil && in.Stored {
			warning = "minutes, although " + unclear.Error()
		} else {
			err = unclear
		}
	}
	if err != nil {
		return fmt.Errorf("%s %q: %w", o.Name, text, err)
	}
	in.Values = in.Values.With(Values{o.Name: o.kind.format(value)})
	if warning != "" {
		in.Warnings = append(in.Warnings, fmt.Sprintf("%s=%s is read as %s", o.Name, text, warning))
	}
	return nil
}

// JoinLists rejoins the KEY=VALUE words that a shell has split after a comma, as in snapshots=hourly:24, daily:7.
func JoinLists(words []string) (joined []string) {
	for _, word := range words {
		if last := len(joined) - 1; last >= 0 && strings.HasSuffix(joined[last], ",") && !strings.Contains(word, "=") {
			joined[last] += word
		} else {
			joined = append(joined, word)
		}
	}
	return joined
}

// Check validates values that came from a request or an archive, not from Input.
func (v Values) Check() error {
	for name := range v {
		if o := Find(name); o == nil || o.Name != name {
			return fmt.Errorf("unknown option %q", name)
		}
	}
	for _, o := range All {
		if text, given := v[o.Name]; given {
			if _, _, err := o.kind.parse(text); err != nil {
				return fmt.Errorf("%s %q: %w", o.Name, text, err)
			}
		}
	}
	return nil
}

// CheckMembers returns an error if v both names the servers of a new volume and asks for them to be chosen.
func (v Values) CheckMembers() error {
	if v.isOn(Servers) && v.ChoosesServers() {
		return errors.New("either name the servers, or have them chosen by copies, tags and apart")
	}
	return nil
}

// ChoosesServers reports whether v has an option that asks the cluster to choose a new volume's servers: copies, tags
// or apart.
func (v Values) ChoosesServers() bool { return v.isOn(Copies) || v.isOn(Tags) || v.isOn(Apart) }

func (v Values) isOn(name string) bool { return v[name] != "" && v[name] != Off }

// With returns a copy of v in which the values of other take precedence.
func (v Values) With(other Values) Values {
	both := Values{}
	maps.Copy(both, v)
	maps.Copy(both, other)
	return both
}

// Split divides v into the options that selected accepts and the others. It drops names that this version does not
// know. An empty result is nil.
func (v Values) Split(selected Filter) (chosen, rest Values) {
	for _, o := range All {
		switch text, given := v[o.Name]; {
		case !given:
		case selected(o):
			chosen = chosen.With(Values{o.Name: text})
		default:
			rest = rest.With(Values{o.Name: text})
		}
	}
	return chosen, rest
}

// Only returns the values of the selected options.
func (v Values) Only(selected Filter) Values {
	chosen, _ := v.Split(selected)
	return chosen
}

// Changed returns the values that differ from their option's default.
func (v Values) Changed() Values {
	return v.Only(func(o *Option) bool { return v[o.Name] != o.Default })
}

// Words returns KEY=VALUE for each value, in the order of All.
func (v Values) Words() (words []string) {
	for _, o := range All {
		if text, given := v[o.Name]; given {
			words = append(words, o.Name+"="+text)
		}
	}
	return words
}

// Command returns the `blockrepl volume set` command line that sets these options on volume.
func (v Values) Command(volume string) string {
	words := v.Words()
	for i, word := range words {
		if strings.HasPrefix(word, Label+"=") { // the only value that can hold a shell's special characters
			words[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return "blockrepl " + string(BySet) + " " + volume + " " + strings.Join(words, " ")
}

// String formats the values for a report: "history 24h, iops 2000".
func (v Values) String() string {
	words := v.Words()
	for i, word := range words {
		words[i] = strings.Replace(word, "=", " ", 1)
	}
	return strings.Join(words, ", ")
}
