package main

import (
	"context"
	"time"

	"phxqueue"
)

// sendOptions writes messages with all options of a send to the outbox. Its result is their outbox ids.
func (s *service) sendOptions(ctx context.Context, m *message) error {
	deliverAt, err := time.Parse(time.RFC3339, m.Body)
	check(err)
	return s.inTransaction(ctx, func(tx transaction) error {
		var ids []string
		note := func(id string, err error) {
			check(err)
			ids = append(ids, id)
			m.SetResult(ids)
		}
		send := func(body any, options ...phxqueue.SendOption) { note(s.other.SendTx(ctx, tx.Tx, body, options...)) }
		send("größe", phxqueue.WithKey("k"), phxqueue.WithTenant("acme"), phxqueue.WithPriority(0), phxqueue.WithHeader("a", `"ü"`))
		send([]byte{0, 255})
		send([]byte{})
		send("delay", phxqueue.WithDelay(time.Hour))
		send("time", phxqueue.WithDeliverAt(deliverAt.In(time.FixedZone("east", 3600))))
		send("debounce", phxqueue.WithDedupID("d"), phxqueue.WithDedupMode(phxqueue.DedupReplace),
			phxqueue.WithDelay(time.Hour), phxqueue.WithMaxDelay(2*time.Hour))
		send("retry", phxqueue.WithMaxAttempts(1), phxqueue.WithMinBackoff(0), phxqueue.WithMaxBackoff(time.Second))
		note(phxqueue.NewKind[string](s.other, "größe").SendTx(ctx, tx.Tx, "kind", phxqueue.WithDedupID("7")))
		return nil
	})
}
