package commands

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: commands that name something new. Does: rejects invalid names. Goes to: the command.

func checkNewVolume(name string) error {
	if !client.ValidName(name) {
		return fmt.Errorf("volume name %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", name)
	}
	return nil
}

// checkNewServer rejects ids that look like a flag.
func checkNewServer(id string) error {
	if strings.HasPrefix(id, "-") {
		return fmt.Errorf("server id %q: begin it with a letter or digit, since commands take it for an option", id)
	}
	return nil
}
