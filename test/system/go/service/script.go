package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"phxqueue"
)

// script is the body of a message. ../claim_rows.ts describes it.
type script struct {
	Attempts     [][][]string
	Catches      bool
	Serializable bool
}

// claimScript makes the claims that a message describes, like the programs ../workers/script.*.
func (s *service) claimScript(ctx context.Context, m *message) (err error) {
	var body script
	check(json.Unmarshal([]byte(m.Body), &body))
	for _, work := range body.Attempts[min(m.Attempt, len(body.Attempts))-1] {
		// In a goroutine of its own, a panic or runtime.Goexit does not reach the worker.
		outcome := make(chan string)
		go func() {
			text := "exited"
			defer func() {
				_ = recover()
				outcome <- text
			}()
			var ran bool
			ran, err = s.claim(ctx, m, body.Serializable, func(tx transaction) error { return runWork(tx, work) })
			text = outcomeOf(ran, err)
		}()
		fmt.Println("claim", m.ID, <-outcome)
	}
	if body.Catches {
		return nil
	}
	return err
}

func runWork(tx transaction, work []string) error {
	for _, line := range work {
		var err error
		switch query, swallows := strings.CutPrefix(line, "swallow "); {
		case swallows:
			_ = tx.exec(query)
		case line == "throw":
			err = errPlanned
		case line == "hang":
			fmt.Println("hanging")
			select {}
		case line == "panic":
			panic(errPlanned)
		case line == "Goexit":
			runtime.Goexit()
		case line == "tx.Commit":
			err = tx.commit()
		case line == "tx.Rollback":
			err = tx.rollback()
		default:
			err = tx.exec(line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func outcomeOf(ran bool, err error) string {
	var ours *phxqueue.Error
	var postgres *pgconn.PgError
	switch {
	case err == nil && ran:
		return "ran"
	case err == nil:
		return "skipped"
	case err == errPlanned:
		return "thrown"
	case errors.As(err, &ours):
		return string(ours.Code)
	case errors.As(err, &postgres):
		return postgres.Code
	}
	return "broken"
}
