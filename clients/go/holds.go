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
	pending map[string]int // The number of unconfirmed holds of each tenant, and of the wholeGroup.
}

// wholeGroup stands in place of a tenant for a hold of the group. A hold of a tenant never has an empty name.
const wholeGroup = ""

// begin notes a hold of the "tenant" or the "group" of a message. Call end once the cluster has answered.
func (h *holds) begin(scope string, d *Delivery) (end func()) {
	key := wholeGroup
	if scope == "tenant" {
		key = d.Tenant
	}
	h.mu.update(func() {
		if h.pending == nil {
			h.pending = map[string]int{}
		}
		h.pending[key]++
	})
	return func() {
		reopen := h.receives.shut()
		reopen()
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
	return h.pending[wholeGroup] > 0 || h.pending[d.Tenant] > 0
}

// await waits for up to holdWait until no unconfirmed hold applies to the message.
func (h *holds) await(ctx context.Context, d *Delivery) {
	ctx, cancel := context.WithTimeout(ctx, holdWait)
	defer cancel()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.await(ctx, func() bool { return !h.coverLocked(d) })
}
