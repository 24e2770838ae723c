package phxqueue

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/hex"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// rollbackLimit bounds the rollback after a failed claim, whose own context may have ended.
const rollbackLimit = 5 * time.Second

// Tx is an open PostgreSQL transaction. [SQL] and [Pgx] make one. Neither takes a pool or a connection, on which a
// statement would commit by itself.
type Tx struct {
	handle   any
	queryRow func(ctx context.Context, query string, args ...any) Row
	rollback func(context.Context) error
}

// Row is a driver's result of a query for one row.
type Row interface{ Scan(dest ...any) error }

// SQLTx is the part of [sql.Tx] that the client uses.
type SQLTx interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	Rollback() error
}

// PgxTx is the part of pgx.Tx that the client uses.
type PgxTx[R Row] interface {
	QueryRow(ctx context.Context, query string, args ...any) R
	Rollback(context.Context) error
}

// SQL adapts a transaction of database/sql, with any PostgreSQL driver.
func SQL(tx SQLTx) Tx {
	return Tx{
		handle: tx,
		queryRow: func(ctx context.Context, query string, args ...any) Row {
			return tx.QueryRowContext(ctx, query, args...)
		},
		rollback: func(context.Context) error { return tx.Rollback() },
	}
}

// Pgx adapts a transaction of pgx.
func Pgx[R Row](tx PgxTx[R]) Tx {
	return Tx{
		handle:   tx,
		queryRow: func(ctx context.Context, query string, args ...any) Row { return tx.QueryRow(ctx, query, args...) },
		rollback: tx.Rollback,
	}
}

// SendTx writes a message to the outbox, so that it is sent exactly if the transaction commits. It does not contact
// the cluster: "phxqueue relay" installs the SQL functions and moves the messages. The returned id becomes the
// message's header "outbox-id".
func (q *Queue) SendTx(ctx context.Context, tx Tx, body any, options ...SendOption) (string, error) {
	out := q.Prepare(body, options...)
	if out.err != nil {
		return "", out.err
	}
	m := out.message
	if len(m.RawHeaders) > 0 {
		return "", invalid("the headers of a message in the outbox must be UTF-8")
	}
	args := sqlArgs{values: []any{q.name, hex.EncodeToString(m.Body)}}
	args.add("key", "text", m.Key)
	args.add("tenant", "text", m.Tenant)
	args.add("dedup_id", "text", m.DedupID)
	args.add("dedup_mode", "text", string(m.DedupMode))
	args.add("deliver_at", "timestamptz", m.DeliverAt)
	args.addNumber("priority", "integer", m.Priority)
	args.addNumber("delay_ms", "bigint", m.DelayMS)
	args.addNumber("max_delay_ms", "bigint", m.MaxDelayMS)
	if len(m.Headers) > 0 {
		args.addJSON("headers", m.Headers)
	}
	if m.Retry != (retry{}) {
		args.addJSON("retry", m.Retry)
	}
	var id string
	query := "select phxqueue.send($1::text, decode($2::text, 'hex')" + args.named.String() + ")::text"
	if err := tx.queryRow(ctx, query, args.values...).Scan(&id); err != nil {
		return "", fmt.Errorf("phxqueue: cannot write to the outbox: %w", err)
	}
	return id, nil
}

// ClaimOption is an option of [Delivery.Claim].
type ClaimOption func(*claimOptions)

type claimOptions struct {
	name   string
	keepMS *int64
}

// ClaimName tells two pieces of work for one message apart.
func ClaimName(name string) ClaimOption { return func(o *claimOptions) { o.name = name } }

// ClaimKeep sets how long the inbox remembers the claim. The default is 14 days.
func ClaimKeep(d time.Duration) ClaimOption {
	ms := milliseconds(d)
	return func(o *claimOptions) { o.keepMS = &ms }
}

// Claim records the message in the inbox and runs work, unless an earlier delivery has committed that record. So the
// writes that work makes in tx take effect once. If Claim returns nil, commit tx, and return the error of the commit.
//
// If work fails, or has hidden a failed query or a rollback, Claim rolls tx back and returns an error. The attempt
// then fails even if the handler returns nil, unless a later call of this claim succeeds.
//
// A retry after the commit skips work, so call [Delivery.SetResult] and [Queue.SendOnAck] outside it.
//
//	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//		return m.Claim(ctx, phxqueue.Pgx(tx), func() error { return book(ctx, tx, m.Body) })
//	})
func (d *Delivery) Claim(ctx context.Context, tx Tx, work func() error, options ...ClaimOption) (err error) {
	var o claimOptions
	for _, option := range options {
		option(&o)
	}
	// This error stays if work panics, or if the handler returns before it.
	err = newError(ErrRolledBack, "the work of a claim has not finished")
	d.beginClaim(o.name, err)
	defer func() {
		d.endClaim(o.name, claimState{tx.handle, err})
		if err != nil {
			// A commit would record the message without its work. The rollback fails if tx has ended already.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackLimit)
			defer cancel()
			_ = tx.rollback(ctx)
		}
	}()
	return d.claim(ctx, tx, work, o)
}

func (d *Delivery) claim(ctx context.Context, tx Tx, work func() error, o claimOptions) error {
	marker := rand.Text()
	args := sqlArgs{values: []any{d.Queue, d.Group, d.InboxID, marker}}
	args.add("name", "text", o.name)
	args.addNumber("keep_ms", "bigint", o.keepMS)
	query := "select phxqueue.claim($1::text, $2::text, $3::text" + args.named.String() + "), " +
		"set_config('phxqueue.claims', concat(current_setting('phxqueue.claims', true), $4::text), true)"
	var claimed, intact bool
	if err := tx.queryRow(ctx, query, args.values...).Scan(&claimed, new(string)); err != nil {
		return fmt.Errorf("phxqueue: cannot claim message %s: %w", d.ID, err)
	}
	if !claimed {
		return nil
	}
	if err := work(); err != nil {
		return err
	}
	query = "select coalesce(strpos(current_setting('phxqueue.claims', true), $1::text) > 0, false)"
	if err := tx.queryRow(ctx, query, marker).Scan(&intact); err != nil {
		return newError(ErrRolledBack, "the transaction has failed or ended during the work of a claim: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case !intact:
		return newError(ErrRolledBack, "the claim was rolled back during its work")
	case d.ended:
		return newError(ErrRolledBack, "the message was given back during the work of a claim")
	}
	return d.followUpErr
}

// claimState is the outcome of a claim, and the driver's transaction that has it.
type claimState struct {
	tx  any
	err error
}

func (d *Delivery) beginClaim(name string, unfinished error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.openClaims++
	put(&d.claims, name, claimState{err: unfinished})
}

func (d *Delivery) endClaim(name string, state claimState) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.openClaims--
	d.claims[name] = state
	// The rollback also undoes the transaction's earlier claims.
	for other, earlier := range d.claims {
		if state.err != nil && reflect.ValueOf(state.tx).Comparable() && earlier.tx == state.tx {
			d.claims[other] = state
		}
	}
}

// sqlArgs collects the optional arguments of an SQL function. All travel as text, which every driver sends alike.
type sqlArgs struct {
	values []any
	named  strings.Builder
}

func (a *sqlArgs) add(name, sqlType, value string) {
	if value != "" {
		a.values = append(a.values, value)
		fmt.Fprintf(&a.named, ", %s => $%d::text::%s", name, len(a.values), sqlType)
	}
}

func (a *sqlArgs) addNumber(name, sqlType string, value *int64) {
	if value != nil {
		a.add(name, sqlType, strconv.FormatInt(*value, 10))
	}
}

func (a *sqlArgs) addJSON(name string, value any) {
	text, _ := encodeJSON(value) // Texts and numbers cannot fail.
	a.add(name, "jsonb", string(text))
}
