package roster

import "fmt"

// Follow says which part of a volume moves to the server of its only writer.
type Follow string

// The values of Follow.
const (
	FollowOff    Follow = "off"
	FollowMaster Follow = "master" // the master role moves, if the writer's server has a copy
	FollowCopy   Follow = "copy"   // a copy moves too, if the writer's server has none
)

// ParseFollow validates a value that the operator gave.
func ParseFollow(text string) (Follow, error) {
	switch f := Follow(text); f {
	case FollowOff, FollowMaster, FollowCopy:
		return f, nil
	}
	return "", fmt.Errorf("follow %q: want master, copy or off", text)
}

// Stored returns the value of KeyFollow for f.
func (f Follow) Stored() string {
	if f == FollowOff {
		return ""
	}
	return string(f)
}

// Follow returns the volume's setting KeyFollow. A value that only a later version knows counts as FollowOff.
func (s Settings) Follow() Follow {
	if f, err := ParseFollow(s.Get(KeyFollow)); err == nil {
		return f
	}
	return FollowOff
}
