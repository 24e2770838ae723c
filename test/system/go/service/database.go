package main

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"

	"phxqueue"
)

const insertEffect = "insert into effects (token, author) values ($1, $2)"

// transaction hides the difference between database/sql and pgx.
type transaction struct {
	phxqueue.Tx
	exec             func(query string, args ...any) error
	commit, rollback func() error
}

// openDatabase returns a function that begins a transaction.
func openDatabase(driver, url string) func(context.Context) (transaction, error) {
	if driver == "sql" {
		db, err := sql.Open("pgx", url)
		check(err)
		return func(ctx context.Context) (transaction, error) {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return transaction{}, err
			}
			exec := func(query string, args ...any) error {
				_, err := tx.ExecContext(ctx, query, args...)
				return err
			}
			return transaction{phxqueue.SQL(tx), exec, tx.Commit, tx.Rollback}, nil
		}
	}
	pool, err := pgxpool.New(context.Background(), url)
	check(err)
	return func(ctx context.Context) (transaction, error) {
		tx, err := pool.Begin(ctx)
		if err != nil {
			return transaction{}, err
		}
		exec := func(query string, args ...any) error {
			_, err := tx.Exec(ctx, query, args...)
			return err
		}
		return transaction{phxqueue.Pgx(tx), exec, func() error { return tx.Commit(ctx) }, func() error { return tx.Rollback(ctx) }}, nil
	}
}

// inTransaction commits unless body fails.
func (s *service) inTransaction(ctx context.Context, body func(transaction) error) error {
	tx, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer tx.rollback()
	if err := body(tx); err != nil {
		return err
	}
	return tx.commit()
}
