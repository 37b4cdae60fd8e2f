package mutants

// localUsers holds the rules of the ports on loopback.
var localUsers = area{"cmd/blockrepl/loopback", []mutation{
	{"believe the owner of a closed socket", test("TestClosedSocketIsRefused"), edits{
		{"a.Inode == 0 || ", ""},
	}},
	{"let one user hold any number of refused connections", test("TestRefusedUserCannotCrowdOthersOut"), edits{
		{" || l.aside[uid]+n > asidePerUser", ""},
	}},
}}
