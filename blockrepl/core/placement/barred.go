package placement

import "slices"

// Barred reports whether the volume has a copy that no other server may take over, because of the volume's constraints
// Tags and Apart. Load and fitness do not count, because they are temporary.
func (v *Volume) Barred(servers []Server) bool {
	for _, id := range v.Copies {
		q := v.Replacing(id)
		q.Members = slices.Concat(v.Copies, v.Async) // leave out the witnesses, because one of them may take the copy
		if q.barsAllOthers(servers) {
			return true
		}
	}
	return false
}

// barsAllOthers reports whether the cluster has servers besides the volume's members, and each of them breaks the request's Tags
// or Apart.
func (q *Request) barsAllOthers(servers []Server) (some bool) {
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
