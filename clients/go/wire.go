package phxqueue

import (
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// This file has the requests that carry messages: sends, receives and settlements.

type newMessage struct {
	Queue      string            `json:"queue,omitempty"` // Only in an ack.
	Body       []byte            `json:"body_base64"`
	Headers    map[string]string `json:"headers,omitempty"`
	RawHeaders map[string][]byte `json:"headers_base64,omitempty"`
	Key        string            `json:"key,omitempty"`
	Tenant     string            `json:"tenant,omitempty"`
	Priority   *int64            `json:"priority,omitempty"`
	DelayMS    *int64            `json:"delay_ms,omitempty"`
	DeliverAt  string            `json:"deliver_at,omitempty"`
	DedupID    string            `json:"dedup_id,omitempty"`
	DedupMode  DedupMode         `json:"dedup_mode,omitempty"`
	MaxDelayMS *int64            `json:"max_delay_ms,omitempty"`
	Retry      retry             `json:"retry,omitzero"`
}

type retry struct {
	MaxAttempts  *int64 `json:"max_attempts,omitempty"`
	BackoffMinMS *int64 `json:"backoff_min_ms,omitempty"`
	BackoffMaxMS *int64 `json:"backoff_max_ms,omitempty"`
}

type receiveCall struct {
	group, worker, requestID string
	max                      int
	wait, lease              time.Duration
	cancel                   bool
}

// settleCall has the fields that all receipts of a request share.
type settleCall struct {
	verb            string // "ack", "nack", "release" or "extend"
	delay, lease    time.Duration
	hasDelay        bool
	reason, hold    string
	progress        string
	dead, unstarted bool
	detailed        bool // The acks have results or follow-ups.
}

// ack is a receipt, with what its acknowledgement stores.
type ack struct {
	receipt       string
	result        string
	resultOmitted string
	followUps     []*newMessage
}

// result is the answer for one message or receipt.
type result struct {
	Error          *Error `json:"error"`
	ID             string `json:"id"`
	Duplicate      bool   `json:"duplicate"`
	AbortRequested bool   `json:"abort_requested"`
}

func decodeResults(data []byte, count int) ([]result, error) {
	var reply struct{ Results []result }
	if err := json.Unmarshal(data, &reply); err != nil {
		return nil, err
	}
	if len(reply.Results) != count {
		return nil, fmt.Errorf("%d results for %d messages", len(reply.Results), count)
	}
	return reply.Results, nil
}

func (q *Queue) postMessages(ctx context.Context, tries *attempts, producer string, first int64, messages []*newMessage, read func([]result) error) error {
	c := jsonCall("POST", q.path+"/messages", nil, nil)
	c.attempts = tries
	c.body = func() ([]byte, error) {
		return encodeJSON(fields{"messages": messages, "producer": fields{"id": producer, "first_sequence": first, "settled_below": first, "repeated": tries.unknown}})
	}
	c.read = func(data []byte) error {
		results, err := decodeResults(data, len(messages))
		if err != nil {
			return err
		}
		return read(results)
	}
	return q.transport.do(ctx, c)
}

func (q *Queue) postReceive(ctx context.Context, tries *attempts, r receiveCall) (deliveries []*Delivery, lease time.Duration, err error) {
	var reply struct {
		LeaseMS  time.Duration `json:"lease_ms"`
		Messages []struct {
			Delivery
			Body, Receipt     string
			Isolate, Excluded bool
			Steps             []struct{ Kind string }
			Bytes             []byte            `json:"body_base64"`
			RawHeaders        map[string][]byte `json:"headers_base64"`
			Keep              bool              `json:"keep_results"`
			Sent              time.Time         `json:"sent_at"`
			Dedup             string            `json:"dedup_id"`
			Inbox             string            `json:"inbox_id"`
			Last              bool              `json:"last_attempt"`
		}
	}
	c := jsonCall("POST", q.path+"/receive", nil, &reply)
	c.attempts, c.wait = tries, r.wait
	c.body = func() ([]byte, error) {
		return encodeJSON(fields{"repeated": tries.unknown || r.cancel}.with(fields{"group": r.group, "worker": r.worker, "request_id": r.requestID,
			"max": int64(r.max), "wait_ms": milliseconds(r.wait), "lease_ms": milliseconds(r.lease), "cancel": r.cancel}))
	}
	if err := q.transport.do(ctx, c); err != nil {
		return nil, 0, err
	}
	for i := range reply.Messages {
		m := &reply.Messages[i]
		d := &m.Delivery
		d.RawBody, d.SentAt, d.DedupID, d.InboxID, d.LastAttempt = append(m.Bytes, m.Body...), m.Sent, m.Dedup, m.Inbox, m.Last
		d.receipt, d.isolate, d.excluded, d.keepsResult = m.Receipt, m.Isolate, m.Excluded, m.Keep
		for name, value := range m.RawHeaders {
			d.Headers[name] = string(value)
		}
		for _, step := range m.Steps {
			d.hasSteps = d.hasSteps || step.Kind != "start"
		}
		deliveries = append(deliveries, d)
	}
	return deliveries, reply.LeaseMS * time.Millisecond, nil
}

func (q *Queue) postSettle(ctx context.Context, tries *attempts, s settleCall, acks []ack, silence time.Duration, read func([]result) error) error {
	request := fields{}.with(fields{"lease_ms": milliseconds(s.lease), "reason": s.reason, "hold": s.hold, "progress": s.progress, "dead": s.dead, "unstarted": s.unstarted})
	if s.hasDelay {
		request["delay_ms"] = milliseconds(s.delay)
	}
	name, list := "receipts", make([]any, len(acks))
	for i, a := range acks {
		list[i] = a.receipt
		if s.detailed {
			name, list[i] = "acks", fields{"receipt": a.receipt, "send": a.followUps}.with(fields{"result": a.result, "result_omitted": a.resultOmitted})
		}
	}
	request[name] = list
	c := jsonCall("POST", q.path+"/"+s.verb, request, nil)
	c.attempts, c.silence = tries, silence
	c.read = func(data []byte) error {
		results, err := decodeResults(data, len(acks))
		if err != nil {
			return err
		}
		return read(results)
	}
	return q.transport.do(ctx, c)
}
