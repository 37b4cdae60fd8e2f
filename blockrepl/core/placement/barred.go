package placement

import "slices"

// Barred reports whether the volume's tags and apart exclude every server that could otherwise take over one of its
// copies. Load and fitness do not count, since they pass.
func (v *Volume) Barred(servers []Server) bool {
	for _, id := range v.Copies {
		q := v.Replacing(id)
		q.Members = slices.Concat(v.Copies, v.Async) // a witness may become the copy
		if q.bars(servers) {
			return true
		}
	}
	return false
}

// bars reports whether there are servers besides the members, and each breaks a constraint.
func (q *Request) bars(servers []Server) (some bool) {
	staying := q.staying(servers)
	for i := range servers {
		if s := &servers[i]; !slices.Contains(q.Members, s.ID) {
			if q.violation(s, staying) == "" {
				return false
			}
			some = true
		}
	}
	return some
}
