package phxqueue_test

import (
	"context"
	"errors"
	"testing"
	"time"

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

// scriptedPool hands out its transaction, which reports the commit.
type scriptedPool struct {
	scriptedTx
	committed bool
}

type scriptedOptions struct{ level string }

func (p *scriptedPool) BeginTx(context.Context, scriptedOptions) (*scriptedPool, error) {
	return p, nil
}
func (p *scriptedPool) Commit(context.Context) error { p.committed = true; return nil }

func TestClaimRefusesTxOptionsThatItCannotApply(t *testing.T) {
	ctx, d, pool := t.Context(), &phxqueue.Delivery{}, &scriptedPool{}
	option := phxqueue.ClaimTxOptions(&scriptedOptions{"serializable"})
	_, err := phxqueue.ClaimPgx(ctx, pool, d, func(*scriptedPool) error { return nil }, option)
	refuses(t, err, "a phxqueue_test.scriptedOptions, not a *phxqueue_test.scriptedOptions")
	refuses(t, d.Claim(ctx, phxqueue.Pgx(pool), func() error { return nil }, option), "opens no transaction")
}

func TestInterruptedWorkIsNeitherFinishedNorCommitted(t *testing.T) {
	for _, timeout := range []time.Duration{time.Millisecond, -1} {
		ctx, q := newQueue(t, phxqueue.MaxAttempts(1))
		pool, ended := &scriptedPool{scriptedTx: scriptedTx{answers: []bool{true, true}}}, make(chan error, 1)
		must(q.StartWorker(ctx, phxqueue.WorkOptions{Timeout: timeout}, phxqueue.Handle(func(stopped context.Context, m *text) error {
			ended <- errorOf(phxqueue.ClaimPgx(ctx, pool, m, func(*scriptedPool) error {
				if timeout < 0 {
					q.Cancel(ctx, m.ID)
					m.Progress(ctx, 1) // It finds that the lease is lost.
				}
				<-stopped.Done()
				return nil
			}))
			return nil
		})))
		must(q.Send(ctx, "a"))
		is(t, next(t, ended), phxqueue.ErrRolledBack)
		equal(t, *pool, scriptedPool{scriptedTx: scriptedTx{answers: []bool{true}, rolledBack: true}})
	}
}

// recordingTx notes the arguments of each query, and answers with a text.
type recordingTx struct {
	calls  [][]any
	answer string
}

func (tx *recordingTx) QueryRow(_ context.Context, _ string, args ...any) *recordingTx {
	tx.calls = append(tx.calls, args)
	return tx
}
func (tx *recordingTx) Rollback(context.Context) error { return nil }
func (tx *recordingTx) Scan(dest ...any) error         { *dest[0].(*string) = tx.answer; return nil }

func TestAbortTxChecksItsArgumentsBeforeItUsesTheTransaction(t *testing.T) {
	ctx, q := newQueue(t)
	tx, valid := &recordingTx{}, phxqueue.Selector{DedupID: "7"}
	for _, target := range []phxqueue.Selector{
		{}, {Key: "k"}, {OutboxID: "7"}, {DedupID: "\xff"}, {OutboxID: "0a1b2c3d-4e5f-4000-8000-00000000002a", DedupID: "7"},
	} {
		is(t, q.AbortTx(ctx, phxqueue.Pgx(tx), target, phxqueue.AbortOptions{}), phxqueue.ErrInvalidArgument)
	}
	is(t, q.AbortTx(ctx, phxqueue.Pgx(tx), valid, phxqueue.AbortOptions{Group: ".."}), phxqueue.ErrInvalidArgument)
	equal(t, len(tx.calls), 0)

	target := phxqueue.Selector{DedupID: "7", Key: "😀", Tenant: "t"}
	options := phxqueue.AbortOptions{Group: "g", Reason: "no", Force: true}
	is(t, phxqueue.NewKind[string](q, "é").AbortTx(ctx, phxqueue.Pgx(tx), target, options), nil)
	row := `{"abort":{"force":true,"group":"g","reason":"no"},"dedup_id":"2:\u00e9:7","key":"\ud83d\ude00","tenant":"t"}`
	equal(t, tx.calls, [][]any{{q.Name(), row}})

	tx.answer = "the active relay cannot send aborts"
	is(t, q.AbortTx(ctx, phxqueue.Pgx(tx), valid, phxqueue.AbortOptions{}), phxqueue.ErrUpgradeRequired)
}
