package phxqueue

import (
	"context"
	"time"
)

// holdWait limits how long a release waits for the hold that covers its message. Without the wait, the node would
// deliver the message again at once. Without the limit, one partition's outage would keep the messages of the others.
const holdWait = time.Second

// holds keeps a worker from starting the messages of a hold until the cluster has confirmed it. Afterwards the cluster
// enforces the hold alone, so a resume can end it.
type holds struct {
	// receives is shut for a moment at each confirmation, because an earlier delivery may still be in flight.
	receives gate

	mu      monitor
	pending map[holdKey]int
}

// holdKey names the tenant of a hold, or no tenant for a hold of the group.
type holdKey struct{ scope, tenant string }

// begin notes a hold of the "tenant" or the "group" of a message. Call end once the cluster has answered.
func (h *holds) begin(scope string, d *Delivery) (end func()) {
	key := holdKey{scope: scope}
	if scope == "tenant" {
		key.tenant = d.Tenant
	}
	h.mu.update(func() {
		if h.pending == nil {
			h.pending = map[holdKey]int{}
		}
		h.pending[key]++
	})
	return func() {
		h.receives.shut()()
		h.mu.update(func() {
			if h.pending[key]--; h.pending[key] == 0 {
				delete(h.pending, key)
			}
		})
	}
}

// cover reports whether an unconfirmed hold applies to the message.
func (h *holds) cover(d *Delivery) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.coverLocked(d)
}

func (h *holds) coverLocked(d *Delivery) bool {
	return h.pending[holdKey{scope: "group"}] > 0 || h.pending[holdKey{"tenant", d.Tenant}] > 0
}

// await waits for up to holdWait until no unconfirmed hold applies to the message.
func (h *holds) await(ctx context.Context, d *Delivery) {
	ctx, cancel := context.WithTimeout(ctx, holdWait)
	defer cancel()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.await(ctx, func() bool { return !h.coverLocked(d) })
}
