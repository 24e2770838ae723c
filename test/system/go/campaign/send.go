package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	"phxqueue"
)

// spacing spreads the sends of a cycle over several requests.
const spacing = 3 * time.Millisecond

// faultCodes has the errors that the faults explain.
var faultCodes = []phxqueue.Code{
	phxqueue.ErrTimeout, phxqueue.ErrUnreachable, phxqueue.ErrUnavailable, phxqueue.ErrOverloaded, phxqueue.ErrStoreFull,
}

type parcel struct {
	Token     string `json:"token"`
	Key       string `json:"key"`
	TimeoutMS int    `json:"timeout_ms"`
	Failure   string `json:"failure"`
	Outcome   string `json:"outcome"`
}

// send reads lists of parcels, sends them, and prints each list with its outcomes.
func send(queue *phxqueue.Queue) {
	log.Print("ready")
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var parcels []*parcel
		check(input.Decode(&parcels))
		var sends sync.WaitGroup
		for _, p := range parcels {
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(p.TimeoutMS)*time.Millisecond)
			pending := queue.SendAsync(ctx, p.Token, phxqueue.WithKey(p.Key), phxqueue.WithHeader("failure", p.Failure))
			sends.Add(1)
			go func() {
				defer sends.Done()
				defer cancel()
				p.Outcome = outcomeOf(pending.Wait())
			}()
			time.Sleep(spacing)
		}
		sends.Wait()
		check(json.NewEncoder(os.Stdout).Encode(parcels))
	}
}

func outcomeOf(sent phxqueue.Sent, err error) string {
	var failure *phxqueue.Error
	switch {
	case sent.Duplicate:
		log.Fatalf("message %s has no deduplication id, but is reported as a duplicate", sent.ID)
	case err == nil:
		return "stored"
	case !errors.As(err, &failure) || !slices.Contains(faultCodes, failure.Code):
		log.Fatal("no fault explains this error: ", err)
	case failure.OutcomeUnknown:
		return "unknown"
	}
	return "refused"
}
