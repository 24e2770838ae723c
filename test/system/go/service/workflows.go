package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"phxqueue"
)

// child handles the child of a workflow as its body says.
func child(ctx context.Context, m *message) error {
	switch {
	case m.Body == "refuse":
		return phxqueue.NonRetryable(fmt.Errorf("declined in attempt %d", m.Attempt))
	case m.Body == "panic":
		panic(fmt.Sprint("broken in attempt ", m.Attempt))
	case m.Body == "fail once" && m.Attempt == 1:
		return errPlanned
	case m.Body == "wait":
		fmt.Println("waiting")
		<-ctx.Done()
		if errors.Is(context.Cause(ctx), phxqueue.ErrAbortRequested) {
			fmt.Println("aborted")
		}
		return ctx.Err()
	}
	m.SetResult(map[string]any{"echo": m.Body, "attempt": m.Attempt})
	return nil
}

// signal starts a workflow, approves it, and passes its result on.
func (s *service) signal(ctx context.Context, m *message) error {
	sent, err := s.other.Send(ctx, m.Body)
	if err != nil {
		return phxqueue.NonRetryable(err)
	}
	_, err = s.other.Signal(ctx, sent.ID, "approval", map[string]string{"by": "Zoë"}, phxqueue.SignalOptions{UntilRead: true})
	if err != nil {
		return phxqueue.NonRetryable(err)
	}
	var result json.RawMessage
	err = s.other.Result(ctx, sent.ID, &result)
	m.SetResult(result)
	return phxqueue.NonRetryable(err)
}
