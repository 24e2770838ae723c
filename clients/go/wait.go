package phxqueue

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// sleep reports whether the whole time has passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	waitFor(ctx.Done(), d)
	return ctx.Err() == nil
}

// waitFor waits until done is closed, but no longer than limit.
func waitFor(done <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

// backoff returns the pause after some earlier failures: about 50 ms at first, and at most 2 s.
func backoff(failures int) time.Duration {
	return jitter(50 * time.Millisecond << min(failures, 5))
}

func jitter(d time.Duration) time.Duration { return d*3/4 + rand.N(d/2) }

// milliseconds rounds away from zero, because 0 often has a meaning of its own.
func milliseconds(d time.Duration) int64 {
	return d.Milliseconds() + int64(max(-1, min(1, d%time.Millisecond)))
}

// either returns a context that ends with a or b.
func either(a, b context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(a)
	stop := context.AfterFunc(b, cancel)
	return ctx, func() { stop(); cancel() }
}

// monitor is a mutex with a condition variable whose wait ends with a context.
type monitor struct {
	sync.Mutex
	changed chan struct{}
}

// await reports whether the condition became true before ctx ended. The caller holds the lock.
func (m *monitor) await(ctx context.Context, condition func() bool) bool {
	for ctx.Err() == nil {
		if condition() {
			return true
		}
		if m.changed == nil {
			m.changed = make(chan struct{})
		}
		changed := m.changed
		m.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		m.Lock()
	}
	return false
}

// update runs change under the lock, and wakes all waiters.
func (m *monitor) update(change func()) {
	m.Lock()
	defer m.Unlock()
	change()
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
}

// spawn runs f in a goroutine that the group waits for.
func spawn(group *sync.WaitGroup, f func()) {
	group.Add(1)
	go func() {
		defer group.Done()
		f()
	}()
}
