package jobs

import "sync"

// Each calls do for the elements of a list, at most limit at a time, and waits for all. The calls are not listed as jobs.
func Each[T any](list []T, limit int, do func(i int, x T)) {
	var all sync.WaitGroup
	slots := make(chan struct{}, limit)
	for i, x := range list {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			do(i, x)
		})
	}
	all.Wait()
}
