package phxqueue_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"phxqueue"
)

type (
	unexported struct{ cents int }
	payout     struct{ Amount big.Int }
	Buyer      struct{ ID int }
	Seller     struct{ ID int }
	tree       struct {
		Children []tree
		Leaf     *unexported
	}
)

// reflectTagged returns a struct with a tag on an unexported field, which go vet does not allow in source code.
func reflectTagged() any {
	v := reflect.New(reflect.StructOf([]reflect.StructField{
		{Name: "cents", PkgPath: "shop", Type: reflect.TypeFor[int](), Tag: `json:"cents"`},
	}))
	*(*int)(v.UnsafePointer()) = 1
	return v.Interface()
}

// lines collects a client's log.
type lines chan string

func (l lines) Write(line []byte) (int, error) { l <- string(line); return len(line), nil }

// sideBySide returns one queue in a strict and in a lenient client, and the log of the lenient one.
func sideBySide(t *testing.T, options ...phxqueue.QueueOption) (ctx context.Context, strict, lenient *phxqueue.Queue, log lines) {
	ctx, q := newQueue(t, options...)
	log = make(lines, 100)
	strict = connect(t, phxqueue.Config{Strict: true}).Queue(q.Name())
	lenient = connect(t, phxqueue.Config{Logger: slog.New(slog.NewTextHandler(log, nil))}).Queue(q.Name())
	return ctx, strict, lenient, log
}

func refuses(t *testing.T, err error, part string) {
	t.Helper()
	is(t, err, phxqueue.ErrInvalidArgument)
	contains(t, err.Error(), part)
}

func TestStrictClientRefusesABodyThatWouldChangeAndAnotherWarnsOnce(t *testing.T) {
	for problem, body := range map[string]any{
		"body is a phxqueue_test.unexported": unexported{1},
		"body.Children[1].Leaf is a":         tree{Children: []tree{{}, {Leaf: &unexported{1}}}},
		"body.error is a errors.errorString": map[string]any{"error": errors.New("declined")},
		"send err.Error()":                   struct{ Cause error }{errors.New("declined")},
		"body.a.Amount is a big.Int inside":  map[string]payout{"a": {*big.NewInt(1)}},
		"body[0] is a big.Int inside":        []any{*big.NewInt(1)},
		"body is not UTF-8":                  "größe"[:3],
		"body.names[1] is not UTF-8": struct {
			Names []string `json:"names"`
		}{[]string{"a", "\xff"}},
		"body.cents has a json tag":        reflectTagged(),
		"body has a key that is not UTF-8": map[string]int{"\xff": 1},
		"body.ID has the JSON name of another": struct {
			Buyer
			*Seller
		}{Buyer{1}, nil},
	} {
		t.Run(problem, func(t *testing.T) {
			ctx, strict, lenient, log := sideBySide(t)
			for range 2 {
				refuses(t, errorOf(strict.Send(ctx, body)), problem)
				must(lenient.Send(ctx, body))
			}
			equal(t, must(strict.Info(ctx)).Sent, 2)
			equal(t, len(log), 1)
			contains(t, <-log, problem)
		})
	}
}

func TestStrictClientAcceptsBodiesThatArriveUnchanged(t *testing.T) {
	ctx, strict, _, _ := sideBySide(t)
	type cached struct {
		sync.Mutex
		Buyer
		ID      string
		Skipped unexported `json:"-"`
		cache   string
	}
	for _, body := range []any{
		nil, struct{}{}, (*unexported)(nil), tree{Leaf: &unexported{}}, time.Now(), []byte{255}, json.RawMessage(`{}`),
		"\uFFFD \\ufffd", int64(1<<62 + 1), map[string]*big.Int{"a": big.NewInt(1)}, []any{[]payout{{}}},
		&cached{Buyer: Buyer{1}, ID: "\uFFFD", Skipped: unexported{1}, cache: "\xff"},
	} {
		is(t, errorOf(strict.Send(ctx, body)), nil)
	}
}

func TestStrictClientChecksEveryValueThatItEncodes(t *testing.T) {
	ctx, strict, _, _ := sideBySide(t, phxqueue.MaxAttempts(1))
	bad, tx := unexported{1}, &recordingTx{}
	refuses(t, errorOf(strict.SendBatch(ctx, strict.Prepare(1), strict.Prepare(bad))), "body is")
	refuses(t, errorOf(strict.SendTx(ctx, phxqueue.Pgx(tx), bad)), "body is")
	refuses(t, errorOf(strict.SetSchedule(ctx, "s", phxqueue.Timing{Every: time.Hour}, bad)), "body is")
	refuses(t, errorOf(strict.Signal(ctx, "id", "name", bad, phxqueue.SignalOptions{})), "signal is")
	equal(t, []int{int(must(strict.Info(ctx)).Sent), len(tx.calls), len(must(strict.Schedules(ctx)))}, []int{0, 0, 0})

	errs := make(chan error, 10)
	options := phxqueue.WorkOptions{OnError: func(err error, _ *phxqueue.Delivery) { errs <- err }}
	must(strict.StartWorker(ctx, options, phxqueue.Handle(func(ctx context.Context, m *text) error {
		errs <- m.Progress(ctx, bad)
		strict.SendOnAck(m, bad)
		return nil
	})))
	is(t, strict.Result(ctx, must(strict.Send(ctx, "a")).ID, nil), phxqueue.ErrMessageFailed)
	refuses(t, next(t, errs), "progress is")
	refuses(t, next(t, errs), "body is")
}

func TestStrictWorkerMakesADeadLetterIfItCannotStoreAResult(t *testing.T) {
	ctx, strict, lenient, log := sideBySide(t, phxqueue.KeepResults(true))
	results := map[string]any{"result is a": unexported{1}, "cannot encode": func() {}, "64 KiB": strings.Repeat("x", 1<<16)}
	for _, q := range []*phxqueue.Queue{strict, lenient} {
		w := work(t, q, func(_ context.Context, m *text) error { m.SetResult(results[m.Body]); return nil })
		for problem := range results {
			id := must(q.Send(ctx, problem)).ID
			if err := q.Result(ctx, id, nil); q == strict {
				is(t, err, phxqueue.ErrMessageFailed)
				contains(t, err.Error(), problem)
			} else {
				is(t, err, nil)
			}
			equal(t, must(q.Status(ctx, id)).Attempts, 1)
		}
		is(t, w.Stop(ctx), nil)
	}
	equal(t, len(log), len(results))
}

func TestEveryValueIsEncodedWithItsPointerMarshalers(t *testing.T) {
	ctx, q := newQueue(t, phxqueue.KeepResults(true))
	body, want := payout{*big.NewInt(1200)}, `{"Amount":1200}`
	kind, tx := phxqueue.NewKind[payout](q, "payout"), &recordingTx{}
	must(kind.SendTx(ctx, phxqueue.Pgx(tx), body))
	equal(t, tx.calls[0][1], any("7b22416d6f756e74223a313230307d"))

	first := must(kind.Send(ctx, body, phxqueue.WithKey("first")))
	must(q.SendBatch(ctx, q.Prepare(body)))
	must(q.SetSchedule(ctx, "s", phxqueue.Timing{Cron: "0 0 29 2 *"}, body))
	is(t, q.Schedule("s").Run(ctx), nil)
	bodies := make(chan string, 4)
	must(q.StartWorker(ctx, phxqueue.WorkOptions{}, phxqueue.Handle(func(_ context.Context, m *phxqueue.Message[[]byte]) error {
		bodies <- string(m.Body)
		m.SetResult(body)
		if m.Key == "first" {
			return q.SendOnAck(m, body)
		}
		return nil
	})))
	for range cap(bodies) {
		equal(t, next(t, bodies), want)
	}
	var result json.RawMessage
	is(t, q.Result(ctx, first.ID, &result), nil)
	equal(t, string(result), want)
}

func TestStrictWorkerMakesADeadLetterOfABodyThatItWouldRound(t *testing.T) {
	ctx, strict, lenient, log := sideBySide(t)
	type order struct {
		ID     int64
		Exact  json.Number
		Share  float32
		Extras map[string]any
	}
	handler := phxqueue.Handle(func(context.Context, *phxqueue.Message[order]) error { return nil })
	w := must(strict.StartWorker(ctx, phxqueue.WorkOptions{}, handler))
	const rounded = `{"extras":{"ids":[1, 9007199254740993]}}`
	for body, problem := range map[string]string{
		rounded:              "body.extras.ids[1] is 9007199254740993, which a float rounds to 9007199254740992",
		`{"Share":16777217}`: "body.Share is 16777217",
		`{"ID":9007199254740993,"Exact":9007199254740993,"unknown":9007199254740993,"Extras":{"a":9007199254740992}}`: "",
		`{"Extras":{"a":1000000000000000000000000,"b":9007199254740993.5,"c":"9007199254740993"}}`:                    "",
	} {
		id := must(strict.Send(ctx, []byte(body))).ID
		if err := strict.Result(ctx, id, nil); problem == "" {
			is(t, err, nil)
		} else {
			is(t, err, phxqueue.ErrMessageFailed)
			contains(t, err.Error(), problem)
			equal(t, must(strict.Status(ctx, id)).Attempts, 1)
		}
	}
	is(t, w.Stop(ctx), nil)

	post(t, strict, "/dead-letters/redrive", `{"all":true}`)
	messages := drain[order](t, lenient)
	bodies := string(next(t, messages).RawBody) + string(next(t, messages).RawBody)
	contains(t, bodies, rounded)
	equal(t, len(log), 1)
}

func TestStrictClientRefusesToRoundAResult(t *testing.T) {
	ctx, strict, lenient, log := sideBySide(t, phxqueue.KeepResults(true))
	work(t, strict, func(_ context.Context, m *text) error { m.SetResult(int64(1<<60 + 1)); return nil })
	id := must(strict.Send(ctx, "a")).ID
	refuses(t, strict.Result(ctx, id, new(any)), "result is 1152921504606846977")
	is(t, strict.Result(ctx, id, new(int64)), nil)
	is(t, lenient.Result(ctx, id, new(float64)), nil)
	equal(t, len(log), 1)
}

func TestSecondClaimOfANameFailsTheAttemptOfAStrictWorker(t *testing.T) {
	ctx, strict, lenient, log := sideBySide(t, phxqueue.MaxAttempts(1))
	for q, outcome := range map[*phxqueue.Queue]error{strict: phxqueue.ErrMessageFailed, lenient: nil} {
		w := work(t, q, func(ctx context.Context, m *text) error {
			nothing := func() error { return nil }
			m.Claim(ctx, phxqueue.Pgx(&scriptedTx{answers: []bool{true, true}}), nothing)
			m.Claim(ctx, phxqueue.Pgx(&scriptedTx{answers: []bool{false}}), nothing, phxqueue.ClaimName(m.Body))
			return nil
		})
		is(t, q.Result(ctx, must(q.Send(ctx, "other")).ID, nil), nil)
		is(t, q.Result(ctx, must(q.Send(ctx, "")).ID, nil), outcome)
		is(t, w.Stop(ctx), nil)
	}
	equal(t, len(log), 1)
	contains(t, <-log, "its own ClaimName")
}

func TestSecondClaimInsideTheFirstPreventsItsCommit(t *testing.T) {
	ctx, strict, _, _ := sideBySide(t, phxqueue.MaxAttempts(1))
	pool := &scriptedPool{scriptedTx: scriptedTx{answers: []bool{true, true}}}
	w := work(t, strict, func(ctx context.Context, m *text) error {
		return errorOf(phxqueue.ClaimPgx(ctx, pool, m, func(*scriptedPool) error {
			m.Claim(ctx, phxqueue.Pgx(&scriptedTx{answers: []bool{false}}), func() error { return nil })
			return nil
		}))
	})
	is(t, strict.Result(ctx, must(strict.Send(ctx, "a")).ID, nil), phxqueue.ErrMessageFailed)
	is(t, w.Stop(ctx), nil)
	equal(t, pool.committed, false)
}

func TestStrictClientGivesStableKeysJustToANewQueue(t *testing.T) {
	ctx, old := newQueue(t)
	client := connect(t, phxqueue.Config{Strict: true})
	hasStableKeys := func(q *phxqueue.Queue, err error) bool { return must(must(q, err).Info(ctx)).StableKeys }
	equal(t, hasStableKeys(client.CreateQueue(ctx, rand.Text())), true)
	equal(t, hasStableKeys(client.CreateOrUpdateQueue(ctx, rand.Text())), true)
	equal(t, hasStableKeys(client.CreateQueue(ctx, old.Name())), false)
	equal(t, hasStableKeys(client.CreateOrUpdateQueue(ctx, old.Name(), phxqueue.MaxAttempts(3))), false)
	is(t, errorOf(client.CreateQueue(ctx, old.Name(), phxqueue.StableKeys())), phxqueue.ErrQueueExists)

	for _, code := range []phxqueue.Code{phxqueue.ErrUpgradeRequired, phxqueue.ErrInvalidArgument, phxqueue.ErrQueueExists} {
		name := rand.Text()
		url := proxy(t, name, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
			body := string(must(io.ReadAll(r.Body)))
			if strings.Contains(body, "stable_keys") {
				refuse(w, 409, code)
				return
			}
			r.Body = io.NopCloser(strings.NewReader(body))
			forward.ServeHTTP(w, r)
		})
		older := connect(t, phxqueue.Config{URLs: []string{url}, Strict: true})
		equal(t, hasStableKeys(older.CreateQueue(ctx, name)), false)
	}
}
