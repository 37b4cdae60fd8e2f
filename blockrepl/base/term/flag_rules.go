package term

import (
	"fmt"
	"slices"
)

// selectors are the flags that choose a moment or a source. Without them a command takes the newest state or the usual
// source, which a script with an unset variable has not asked for.
var selectors = []string{"at", "as-of", "source"}

// FlagValues holds the flags of one command line that take a single value, by their main names.
type FlagValues map[string]string

// Add notes a flag's value. It returns an error if the command would drop that value or an earlier one. The error
// quotes no value, because a value may be a secret.
func (v FlagValues) Add(name, value string) error {
	earlier, repeated := v[name]
	v[name] = value
	switch {
	case repeated && earlier != value:
		return fmt.Errorf("--%s is given twice, with different values; give it once", name)
	case value == "" && slices.Contains(selectors, name):
		return fmt.Errorf("--%s is empty; give it a value, or leave it out", name)
	}
	return nil
}
