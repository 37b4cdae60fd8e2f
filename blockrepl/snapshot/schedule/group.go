package schedule

// The volumes of a group share one plan, and one of them takes the snapshots of all. Each removes its own surplus.

// Join returns the plan of a group whose volumes have these plans. It keeps every snapshot that any of them would keep.
func Join(plans ...Plan) (joined Plan) {
	for _, plan := range plans {
		for p, n := range plan {
			joined[p] = max(joined[p], n)
		}
	}
	return joined
}
