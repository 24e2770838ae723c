package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"phxqueue"
)

// workTime lets the faults find messages in flight.
const workTime = 10 * time.Millisecond

type message = phxqueue.Message[string]

// work handles parcels and their labels, and appends them to the file of ../../campaign/deliveries.ts.
func work(client *phxqueue.Client, path string) {
	deliveries, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	check(err)
	record := func(_ context.Context, m *message) error {
		time.Sleep(workTime)
		line := map[string]any{"at": time.Now(), "pid": os.Getpid(), "consumer": m.Queue + "/" + m.Group, "token": m.Body, "id": m.ID}
		return json.NewEncoder(deliveries).Encode(line)
	}
	label := func(ctx context.Context, m *message) error {
		if err := client.Queue("labels").SendOnAck(m, m.Body, phxqueue.WithKey(m.Key)); err != nil {
			return err
		}
		switch failure := m.Headers["failure"]; {
		case m.Attempt == 1 && failure == "error":
			return errors.New("a planned failure")
		case m.Attempt == 1 && failure == "panic":
			panic("a planned failure")
		}
		return record(ctx, m)
	}
	for queue, handler := range map[string]phxqueue.Handler{"parcels": phxqueue.Handle(label), "labels": phxqueue.Handle(record)} {
		_, err := client.Queue(queue).StartWorker(context.Background(), phxqueue.WorkOptions{Concurrency: 4}, handler)
		check(err)
	}
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
}
