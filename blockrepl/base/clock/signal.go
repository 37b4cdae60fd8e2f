package clock

// Signal wakes the goroutine that waits on c, or will wait next. It never blocks, so c needs a capacity of 1.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
