package commands

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: commands that name something new. Does: rejects invalid names, and names that would be parsed as a
// subcommand. Goes to: the command. A volume that already has such a name keeps it; see aliases_snapshot.go.

func checkNewVolume(name string) error {
	if !client.ValidName(name) {
		return fmt.Errorf("volume name %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", name)
	}
	return checkWord(name)
}

func checkWord(name string) error {
	if slices.Contains(client.ReservedNames, name) {
		return fmt.Errorf("name %q: commands take it for a word of their own; choose another name", name)
	}
	return nil
}

// checkNewServer rejects reserved words and ids that look like a flag.
func checkNewServer(id string) error {
	if strings.HasPrefix(id, "-") {
		return fmt.Errorf("server id %q: begin it with a letter or digit, since commands take it for an option", id)
	}
	return checkWord(id)
}
