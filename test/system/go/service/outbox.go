package main

import (
	"context"
	"errors"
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

// abortSends sends three messages, and aborts two of them. An abort of the third is rolled back.
func (s *service) abortSends(ctx context.Context, _ *message) error {
	kind, wanted := phxqueue.NewKind[string](s.other, "größe"), phxqueue.Selector{DedupID: "wanted"}
	check(s.inTransaction(ctx, func(tx transaction) error {
		id, err := s.other.SendTx(ctx, tx.Tx, "by id", phxqueue.WithDedupID("by id"))
		check(err)
		_, err = kind.SendTx(ctx, tx.Tx, "by dedup id", phxqueue.WithDedupID("7"), phxqueue.WithKey("é"), phxqueue.WithTenant("acme"))
		check(err)
		_, err = s.other.SendTx(ctx, tx.Tx, "wanted", phxqueue.WithDedupID(wanted.DedupID))
		check(err)
		check(s.other.AbortTx(ctx, tx.Tx, phxqueue.Selector{OutboxID: id}, phxqueue.AbortOptions{Reason: "5 €"}))
		return kind.AbortTx(ctx, tx.Tx, phxqueue.Selector{DedupID: "7", Key: "é", Tenant: "acme"}, phxqueue.AbortOptions{})
	}))
	_ = s.inTransaction(ctx, func(tx transaction) error {
		check(s.other.AbortTx(ctx, tx.Tx, wanted, phxqueue.AbortOptions{}))
		return errors.New("roll back")
	})
	return nil
}
