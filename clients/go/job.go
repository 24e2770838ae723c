package phxqueue

import (
	"context"
	"errors"
	"strings"
	"time"
)

// job takes one delivery from its receive to its settlement.
type job struct {
	*Delivery
	worker     *Worker
	ctx        context.Context // The handler's context.
	receivedAt time.Time
	notHeld    context.Context // It ends if the worker asks for a hold after the receive.
	reopen     func()          // Set for an isolated message, which has stopped the client's receives.
	returned   chan struct{}   // Set when the handler starts, and closed when it ends.
}

func (w *Worker) startJobs(deliveries []*Delivery, duration time.Duration, since time.Time, notHeld context.Context) {
	isolation := w.queue.client.isolation
	now := time.Now()
	for _, d := range deliveries {
		d.Queue, d.Group, d.Kind = w.queue.name, w.options.Group, d.Headers[kindHeader]
		if d.Kind != "" && d.DedupID != "" {
			d.DedupID = strings.TrimPrefix(d.DedupID, dedupPrefix(d.Kind))
		}
		d.lease = &lease{settler: w.settler, receipt: d.receipt, duration: duration, since: since}
		j := &job{Delivery: d, worker: w, receivedAt: now, notHeld: notHeld}
		j.ctx, d.lease.stopHandler = context.WithCancelCause(w.values)
		if d.isolate {
			j.reopen = isolation.shut()
		} else {
			isolation.addBusy(1)
		}
		w.mu.update(func() { w.running[j] = struct{}{}; w.unsettled++ })
		spawn(&w.jobs, j.run)
	}
}

func (j *job) run() {
	w, isolation := j.worker, j.worker.queue.client.isolation
	defer w.mu.update(func() { delete(w.running, j); w.unsettled-- })
	defer j.awaitHandler()

	// After a long poll, it is unknown how much of the lease is left.
	var err error
	if time.Now().After(j.lease.at(j.lease.duration / 2)) {
		err = j.lease.extend(w.receiving, "")
	}
	defer j.lease.keep()()
	if j.isolate {
		defer isolation.awaitTurn(w.receiving, j.reopen)()
	} else {
		defer isolation.addBusy(-1)
	}

	aborted, lost := j.lease.state()
	expired := time.Now().After(j.lease.at(j.lease.duration))
	switch {
	case aborted:
		j.fail(context.Cause(j.ctx))
	case err != nil || lost != nil || expired || w.receiving.Err() != nil || j.notHeld.Err() != nil:
		if expired && err == nil {
			w.report(newError(ErrLeaseLost, "the lease of %v ran out before the handler could start", j.lease.duration), j.Delivery)
		}
		_ = w.settle(j.Delivery, settleCall{verb: "release", unstarted: true}, ack{}) // Otherwise the lease expires.
	default:
		j.supervise()
	}
}

var errGoexit = errors.New("the handler has called runtime.Goexit")

// supervise runs the handler in a goroutine of its own, so that the message can be settled without it.
func (j *job) supervise() {
	w := j.worker
	failure := errGoexit
	j.returned = make(chan struct{})
	go func() {
		defer close(j.returned)
		defer catchPanic(&failure)
		if failure = w.router.handle(j.ctx, j.Delivery); failure != nil {
			settlementFor(failure) // An error that is a nil pointer panics here, where that fails just the attempt.
		}
	}()

	var timeout <-chan time.Time
	if w.options.Timeout > 0 {
		timer := time.NewTimer(w.options.Timeout)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-j.returned:
	case <-timeout:
	case <-w.handling.Done():
	}
	switch {
	case isClosed(j.returned):
		a, err := j.end()
		j.lease.stopHandler(nil)
		if failure != nil {
			j.fail(failure)
		} else if err != nil {
			j.fail(err)
		} else {
			j.acknowledge(a)
		}
	case w.handling.Err() == nil:
		err := newError(ErrHandlerTimeout, "the handler did not finish within %d ms", milliseconds(w.options.Timeout))
		j.end()
		j.lease.stopHandler(err)
		j.fail(err)
	default:
		j.end()
		j.lease.stopHandler(stoppedError())
		waitFor(j.returned, handlerGrace)
		if err := w.settle(j.Delivery, settleCall{verb: "release"}, ack{}); err != nil {
			w.report(err, j.Delivery)
		}
	}
}

// awaitHandler waits for a handler that has outlasted its time limit. One that hangs does not hold up a stop.
func (j *job) awaitHandler() {
	if j.returned != nil && !isClosed(j.returned) && j.worker.handling.Err() == nil {
		select {
		case <-j.returned:
		case <-j.worker.receiving.Done():
			waitFor(j.returned, handlerGrace)
		}
	}
}

func (j *job) acknowledge(a ack) {
	w := j.worker
	w.mu.update(func() { delete(w.running, j) })
	call := settleCall{verb: "ack", detailed: a.result != "" || a.resultOmitted != "" || len(a.followUps) > 0}
	if err := w.settle(j.Delivery, call, a); call.detailed && isRefusal(err) {
		j.fail(err)
	} else if err != nil {
		w.report(err, j.Delivery)
	}
}

// fail gives the message back in the way that the error asks for.
func (j *job) fail(failure error) {
	w := j.worker
	call := settlementFor(failure)
	aborted, lost := j.lease.state()
	// A handler that was told to stop is expected to fail, but not to panic.
	if call.verb == "nack" && !aborted && lost == nil || errors.As(failure, new(*PanicError)) {
		w.report(failure, j.Delivery)
	}
	switch {
	case lost != nil:
		w.report(lost, j.Delivery)
		return
	case call.hold == "tenant" && j.Tenant == "":
		j.fail(invalid("HoldTenant needs a message with a tenant"))
		return
	case call.hold != "":
		defer w.holds.shut()()
	}
	err := w.settle(j.Delivery, call, ack{})
	if call.hold != "" && hasCode(err, ErrUpgradeRequired) {
		call.hold = ""
		err = w.settle(j.Delivery, call, ack{})
	}
	if err != nil {
		w.report(err, j.Delivery)
	}
}

// isRefusal reports whether a node has refused a settlement although the lease may continue.
func isRefusal(err error) bool {
	return err != nil && !asError(err).Retryable && !hasCode(err, ErrLeaseLost, ErrClosed)
}

// settle repeats a settlement until its answer is final. A worker that is stopping tries for Config.Timeout.
func (w *Worker) settle(d *Delivery, call settleCall, a ack) error {
	a.receipt = d.receipt
	start := time.Now()
	for failures := 0; ; failures++ {
		err := w.settler.do(context.Background(), call, a).err
		if err == nil || !asError(err).Retryable || w.receiving.Err() != nil && time.Since(start) >= w.queue.client.config.Timeout {
			return err
		}
		if failures == 0 && !call.unstarted {
			w.report(err, d)
		}
		sleep(w.settler.life, backoff(failures+2))
	}
}
