package clock

import "sync"

// Mutex is a lock for holders that wait for a disk or a timer. Unlike with sync.Mutex, the time of a synctest bubble
// advances while a goroutine waits for it. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

func (m *Mutex) slot() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Lock waits until it has locked m.
func (m *Mutex) Lock() { m.slot() <- struct{}{} }

// TryLock locks m if it is free, and reports whether it was.
func (m *Mutex) TryLock() bool {
	select {
	case m.slot() <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock frees m. Any goroutine may call it.
func (m *Mutex) Unlock() { <-m.slot() }
