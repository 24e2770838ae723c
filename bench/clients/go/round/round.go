// Package round is the load and the measurement of the Go programs. They match cycle.ts and round.ts.
package round

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// overtimeMax bounds the setup and the cleanup, so that a lost message fails the round.
const overtimeMax = 2 * time.Minute

// Round has callers that each send a message, and wait until the handler has it.
type Round struct {
	URL         string
	Queue       string
	Concurrency int

	size             int
	warmUp, duration time.Duration
	arrivals         []chan struct{}
}

// FromArgs reads the command line.
func FromArgs() *Round {
	if len(os.Args) != 6 {
		log.Fatalf("usage: %s URL CONCURRENCY BYTES WARM_UP_SECONDS SECONDS", os.Args[0])
	}
	r := &Round{
		URL:         os.Args[1],
		Queue:       fmt.Sprintf("cycle-%d", os.Getpid()),
		Concurrency: Must(strconv.Atoi(os.Args[2])),
		size:        Must(strconv.Atoi(os.Args[3])),
		warmUp:      Must(time.ParseDuration(os.Args[4] + "s")),
		duration:    Must(time.ParseDuration(os.Args[5] + "s")),
	}
	for range r.Concurrency {
		r.arrivals = append(r.arrivals, make(chan struct{}, 1))
	}
	time.AfterFunc(r.warmUp+r.duration+overtimeMax, func() { log.Fatal("the round did not end in time") })
	return r
}

// Handle wakes the caller that sent the body.
func (r *Round) Handle(body string) {
	caller, _, _ := strings.Cut(body, " ")
	r.arrivals[Must(strconv.Atoi(caller))] <- struct{}{}
}

// Print runs the callers, and prints the result as JSON. send must return only once the message is durable.
func (r *Round) Print(send func(body string) error) {
	var messages atomic.Int64
	var isOver atomic.Bool
	var callers sync.WaitGroup
	for caller, arrival := range r.arrivals {
		// JSON adds two quotes.
		body := fmt.Sprintf("%-*d", r.size-2, caller)
		callers.Add(1)
		go func() {
			defer callers.Done()
			for !isOver.Load() {
				Check(send(body))
				<-arrival
				messages.Add(1)
			}
		}()
	}
	time.Sleep(r.warmUp)
	before, began, cpu := messages.Load(), time.Now(), cpuTime()
	time.Sleep(r.duration)
	result := map[string]any{
		"messages": messages.Load() - before,
		"seconds":  time.Since(began).Seconds(),
		"cpu_s":    (cpuTime() - cpu).Seconds(),
	}
	isOver.Store(true)
	callers.Wait()
	Check(json.NewEncoder(os.Stdout).Encode(result))
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	Check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// Check ends the program on an error.
func Check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Must returns the value, or ends the program on an error.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}
