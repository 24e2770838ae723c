package phxqueue

import (
	"context"
	"sync"
	"time"
)

// isolationLimit bounds each wait around an isolated message, because a handler may depend on a stopped worker.
const isolationLimit = 50 * time.Second

// gate stops receives while anyone keeps it shut.
type gate struct {
	mu        monitor
	shutBy    int
	open      context.Context
	interrupt context.CancelFunc
}

// pass waits until the gate is open, and returns a context that ends when it is shut. If ctx ends first, it returns ctx.
func (g *gate) pass(ctx context.Context) context.Context {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mu.await(ctx, func() bool { return g.shutBy == 0 }) {
		return ctx
	}
	if g.open == nil {
		g.open, g.interrupt = context.WithCancel(context.Background())
	}
	return g.open
}

// shut keeps the gate shut until the first call of reopen.
func (g *gate) shut() (reopen func()) {
	g.mu.update(func() {
		g.shutBy++
		if g.open != nil {
			g.interrupt()
			g.open = nil
		}
	})
	return sync.OnceFunc(func() { g.mu.update(func() { g.shutBy-- }) })
}

// isolation lets a message that may crash the process run while the client holds no ordinary one.
type isolation struct {
	gate
	busy int           // The receives and ordinary messages of all workers.
	turn chan struct{} // It is full while an isolated message has its turn.
}

func newIsolation() *isolation { return &isolation{turn: make(chan struct{}, 1)} }

func (i *isolation) addBusy(n int) { i.mu.update(func() { i.busy += n }) }

// awaitTurn waits until a message that has shut the gate may run, or until ctx ends. Call done after the message.
func (i *isolation) awaitTurn(ctx context.Context, reopen func()) (done func()) {
	select {
	case i.turn <- struct{}{}:
	case <-ctx.Done():
		return reopen
	}
	ctx, cancel := context.WithTimeout(ctx, isolationLimit)
	defer cancel()
	i.mu.Lock()
	i.mu.await(ctx, func() bool { return i.busy == 0 })
	i.mu.Unlock()

	end := sync.OnceFunc(func() { <-i.turn; reopen() })
	timer := time.AfterFunc(isolationLimit, end)
	return func() { timer.Stop(); end() }
}
