package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: a volume's current members. Does: compares them with the file, which applies only at creation
// and is outdated by `blockrepl volume member`. Goes to: check, startup and reload, which print the correction.

// MarkMemberships records in c.MemberOf the volumes of which this server is actually a member.
func (c *Config) MarkMemberships(takesPart func(volume string) bool) {
	c.MemberOf = map[string]bool{}
	for _, v := range c.Volumes {
		c.MemberOf[v.Name] = takesPart(v.Name)
	}
}

// savedMembers compares the file with a stopped server's journal, and returns a line for each volume whose
// members differ.
func (s *checker) savedMembers() (lines []string) {
	logs, _ := s.saved() // findSaved reports the error
	s.MarkMemberships(func(name string) bool {
		state := server.SavedState(logs, name)
		return state != nil && slices.ContainsFunc(volume.Members(&state.Roster), func(m client.MemberStatus) bool { return m.Server == s.ID })
	})
	for _, v := range s.LocalVolumes() {
		if state := server.SavedState(logs, v.Name); state != nil {
			if text := v.MembersWarning(s.ID, s.Config, volume.Members(&state.Roster)); text != "" {
				lines = append(lines, text)
			}
		}
	}
	return lines
}

// MembersWarning explains how to correct the [[volume]] section in the configuration of server id, given the volume's
// actual members. It returns "" if the section matches them, or if a member joined by command and is unknown to the
// file.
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
	return fmt.Sprintf("volume %q has other servers than this file names, and keeps them until `blockrepl volume member` changes them; correct the file: %s", v.Name, membersTOML(members))
}

// membersTOML formats members as the keys of a [[volume]] section.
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
