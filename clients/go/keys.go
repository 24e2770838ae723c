package phxqueue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"
)

// deriveKey computes the idempotency key of a delivery from a node before release 0.8.0, which sends none.
// Providers have stored these keys, so the formula must never change.
func (d *Delivery) deriveKey() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "message\n%s\n%s\n%d", cmp.Or(d.workID, d.ID), d.Group, d.continuations))
	return hex.EncodeToString(sum[:16])
}

// receive makes a receive in the form that the queue accepts. A queue with stable keys refuses a receive that does not
// declare them, and a node before release 0.8.0 refuses one that does. So a refusal of that field makes the client try
// the other form, which it then keeps.
func (q *Queue) receive(ctx context.Context, tries *attempts, r receiveCall) ([]*Delivery, time.Duration, error) {
	r.stableKeys = q.declaresStableKeys.Load()
	deliveries, lease, err := q.postReceive(ctx, tries, r)
	if !hasCode(err, ErrInvalidArgument) || asError(err).Field != "stable_keys" {
		return deliveries, lease, err
	}
	r.stableKeys = !r.stableKeys
	q.declaresStableKeys.Store(r.stableKeys)
	return q.postReceive(ctx, tries, r)
}
