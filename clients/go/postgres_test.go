package phxqueue_test

import (
	"context"
	"errors"
	"testing"

	"phxqueue"
)

// scriptedTx answers each query with the next boolean, and fails once it has none.
type scriptedTx struct {
	answers    []bool
	rolledBack bool
}

func (tx *scriptedTx) QueryRow(context.Context, string, ...any) *scriptedTx { return tx }
func (tx *scriptedTx) Rollback(context.Context) error                       { tx.rolledBack = true; return nil }

func (tx *scriptedTx) Scan(dest ...any) error {
	if len(tx.answers) == 0 {
		return errors.New("the transaction is aborted")
	}
	*dest[0].(*bool), tx.answers = tx.answers[0], tx.answers[1:]
	return nil
}

func TestFailedClaimRollsBackAndPreventsTheAck(t *testing.T) {
	for name, c := range map[string]struct {
		calls      [][]bool
		runs       int
		rolledBack bool
		outcome    error
	}{
		"new":          {[][]bool{{true, true}}, 1, false, nil},
		"claimed":      {[][]bool{{false}}, 0, false, nil},
		"lost marker":  {[][]bool{{true, false}}, 1, true, phxqueue.ErrMessageFailed},
		"failed query": {[][]bool{{true}}, 1, true, phxqueue.ErrMessageFailed},
		"repeated":     {[][]bool{{true}, {true, true}}, 2, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, q := newQueue(t, phxqueue.MaxAttempts(1))
			var tx *scriptedTx
			runs := 0
			w := work(t, q, func(ctx context.Context, m *text) error {
				for _, answers := range c.calls {
					tx = &scriptedTx{answers: answers}
					m.Claim(ctx, phxqueue.Pgx(tx), func() error { runs++; return nil })
				}
				return nil
			})
			is(t, q.Result(ctx, must(q.Send(ctx, "a")).ID, nil), c.outcome)
			is(t, w.Stop(ctx), nil)
			equal(t, []any{runs, tx.rolledBack}, []any{c.runs, c.rolledBack})
		})
	}
}

func TestFollowUpInsideAClaimFailsIt(t *testing.T) {
	ctx, q := newQueue(t)
	d, tx := &phxqueue.Delivery{}, &scriptedTx{answers: []bool{true, true}}
	is(t, d.Claim(ctx, phxqueue.Pgx(tx), func() error { q.SendOnAck(d, 1); return nil }), phxqueue.ErrInvalidArgument)
	equal(t, tx.rolledBack, true)
}

func TestRollbackFailsTheEarlierClaimsOfItsTransaction(t *testing.T) {
	ctx, q := newQueue(t, phxqueue.MaxAttempts(1))
	work(t, q, func(ctx context.Context, m *text) error {
		first, second := &scriptedTx{answers: []bool{true, true}}, &scriptedTx{answers: []bool{true, true}}
		nothing := func() error { return nil }
		m.Claim(ctx, phxqueue.Pgx(first), nothing, phxqueue.ClaimName("a"))
		m.Claim(ctx, phxqueue.Pgx(first), nothing, phxqueue.ClaimName("b"))
		return m.Claim(ctx, phxqueue.Pgx(second), nothing, phxqueue.ClaimName("b"))
	})
	is(t, q.Result(ctx, must(q.Send(ctx, "a")).ID, nil), phxqueue.ErrMessageFailed)
}
