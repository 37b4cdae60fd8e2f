package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/blockrepl/admin"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: what a volume has as its servers. Does: compares it with the file, which counts
// at the volume's creation only and is outdated by each `blockrepl member`. Goes to: check,
// the start and a reload, which say what to correct.

// MarkHeld notes the volumes that this server takes part in, although the file may leave it
// out of their servers.
func (c *Config) MarkHeld(takesPart func(volume string) bool) {
	c.Held = map[string]bool{}
	for _, v := range c.Volumes {
		c.Held[v.Name] = takesPart(v.Name)
	}
}

// savedMembers compares the file with what a stopped server's journal keeps, a line a volume.
func (s *checker) savedMembers() (lines []string) {
	logs, _ := s.saved() // findSaved tells the error
	s.MarkHeld(func(volume string) bool {
		state := blockrepl.SavedState(logs, volume)
		return state != nil && slices.ContainsFunc(admin.Members(state), func(m client.MemberStatus) bool { return m.Server == s.ID })
	})
	for _, v := range s.LocalVolumes() {
		if state := blockrepl.SavedState(logs, v.Name); state != nil {
			if text := v.MembersWarning(s.ID, s.Config, admin.Members(state)); text != "" {
				lines = append(lines, text)
			}
		}
	}
	return lines
}

// MembersWarning says how to correct the volume's table in the file of server id, "" where it is
// right, or cannot name a server that joined by command.
func (v *Volume) MembersWarning(id string, file *Config, members []client.MemberStatus) string {
	roles := map[string]string{}
	for _, m := range members {
		roles[m.Server] = m.Role
	}
	if roles[id] == "" {
		return fmt.Sprintf("%s is no longer a server of volume %q: take the [[volume]] table out of this file", id, v.Name)
	}
	if slices.ContainsFunc(members, func(m client.MemberStatus) bool { return file.Server(m.Server) == nil }) {
		return ""
	}
	same := len(v.all()) == len(roles)
	for _, s := range v.all() {
		same = same && v.role(s) == roles[s]
	}
	if same {
		return ""
	}
	return fmt.Sprintf("volume %q has other servers than this file names, and keeps them until `blockrepl member` changes them; correct the file: %s", v.Name, membersTOML(members))
}

// membersTOML is what a volume's table has to say.
func membersTOML(members []client.MemberStatus) string {
	var keys []string
	for _, key := range []struct{ name, role string }{{"servers", client.RoleCopy}, {"witnesses", client.RoleWitness}, {"async", client.RoleAsync}} {
		var ids []string
		for _, m := range members {
			if m.Role == key.role {
				ids = append(ids, "'"+m.Server+"'")
			}
		}
		if len(ids) > 0 {
			keys = append(keys, key.name+" = ["+strings.Join(ids, ", ")+"]")
		}
	}
	return strings.Join(keys, " and ")
}
