// One round of River. docs/internals/benchmarks.md explains its settings.
package main

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"round"
)

const (
	connectionsMax = 20
	insertsMax     = 2
)

type cycleArgs struct {
	Body string `json:"body"`
}

func (cycleArgs) Kind() string { return "cycle" }

type send struct {
	body      string
	committed chan error
}

func main() {
	r, ctx := round.FromArgs(), context.Background()
	config := round.Must(pgxpool.ParseConfig(r.URL))
	config.MaxConns = connectionsMax
	pool := round.Must(pgxpool.NewWithConfig(ctx, config))
	defer pool.Close()
	// River logs to stdout by default, where the result goes.
	driver, logger := riverpgxv5.New(pool), slog.New(slog.NewTextHandler(os.Stderr, nil))
	migrator := round.Must(rivermigrate.New(driver, &rivermigrate.Config{Logger: logger}))
	round.Must(migrator.Migrate(ctx, rivermigrate.DirectionUp, nil))

	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(_ context.Context, job *river.Job[cycleArgs]) error {
		r.Handle(job.Args.Body)
		return nil
	}))
	client := round.Must(river.NewClient(driver, &river.Config{
		Workers: workers,
		Logger:  logger,
		Queues:  map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: r.Concurrency}},
		// The defaults would allow each caller at most ten cycles a second.
		FetchCooldown:     2 * time.Millisecond,
		FetchPollInterval: 5 * time.Millisecond,
	}))
	round.Check(client.Start(ctx))

	sends := make(chan send, r.Concurrency)
	for range insertsMax {
		go insertBatches(ctx, client, sends)
	}
	r.Print(func(body string) error {
		committed := make(chan error, 1)
		sends <- send{body, committed}
		return <-committed
	})
	round.Check(client.Stop(ctx))
	// Otherwise autovacuum would run during another client's round.
	round.Must(pool.Exec(ctx, "TRUNCATE river_job"))
}

// insertBatches commits all waiting sends together, as PhxQueue's clients do.
func insertBatches(ctx context.Context, client *river.Client[pgx.Tx], sends <-chan send) {
	for {
		batch := takeWaiting(sends)
		jobs := make([]river.InsertManyParams, len(batch))
		for i, each := range batch {
			jobs[i].Args = cycleArgs{each.body}
		}
		_, err := client.InsertManyFast(ctx, jobs)
		for _, each := range batch {
			each.committed <- err
		}
	}
}

func takeWaiting(sends <-chan send) []send {
	batch := []send{<-sends}
	for {
		select {
		case next := <-sends:
			batch = append(batch, next)
		default:
			return batch
		}
	}
}
