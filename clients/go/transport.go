package phxqueue

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A reply has up to 8 MiB of messages, which the escapes of JSON can make six times as long.
	maxReplyBytes = 64 << 20
	// longPoll is how long a node may hold a request that waits for a message or a result.
	longPoll = 10 * time.Second
)

// transport repeats HTTP requests over the nodes of a cluster.
type transport struct {
	config Config
	nodes  []*node
	routes routes
	http   *http.Transport // Unlike an http.Client, it follows no redirect.
	life   context.Context
	end    context.CancelFunc
	trips  sync.RWMutex // Each round trip holds it for reading.
}

type node struct {
	url      string
	offsetMS atomic.Int64 // How far the node's clock is ahead of ours.
}

// call is a request with all its attempts.
type call struct {
	method, path string
	contentType  string
	body         func() ([]byte, error) // It runs for each attempt, and may be nil.
	read         func([]byte) error     // A transient error repeats the request.
	wait         time.Duration          // How long the node may hold the request on purpose.
	silence      time.Duration          // Replaces Config.FailoverAfter, also if there is just one node.
	failsEarly   bool                   // Give up once all nodes have been unreachable.
	search       *leaderSearch          // Set if the replies say whether the node leads the queue.
	*attempts
}

// attempts is what a request must know about its earlier attempts.
type attempts struct {
	first, last time.Time
	unknown     bool // One of them may have taken effect.
	applied     bool // One of them is known to have stored some of its messages.
}

func (a *attempts) repeated() bool { return a.unknown || a.applied }

func newTransport(config Config) (*transport, error) {
	if len(config.URLs) == 0 {
		return nil, invalid("Config.URLs needs the address of at least one node")
	}
	config.APIKey = strings.TrimSpace(config.APIKey)
	t := &transport{config: config}
	for i, text := range config.URLs {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.ContainsAny(text, "?#,") {
			return nil, invalid("Config.URLs[%d] must be one URL such as http://127.0.0.1:7400, without credentials or a query", i)
		}
		t.nodes = append(t.nodes, &node{url: strings.TrimRight(u.String(), "/")})
	}
	t.routes.failedAt = make([]time.Time, len(t.nodes))
	t.http = &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: config.Timeout}).DialContext,
		TLSClientConfig:     config.TLS.Clone(),
		TLSHandshakeTimeout: config.Timeout,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     50 * time.Second, // Nodes and common load balancers wait longer.
		DisableCompression:  true,
	}
	t.life, t.end = context.WithCancel(context.Background())
	return t, nil
}

func (t *transport) close() {
	t.end()
	// A dial outlives its request, and CloseIdleConnections ends it only if no request waits for it any more.
	t.trips.Lock()
	defer t.trips.Unlock()
	t.http.CloseIdleConnections()
}

// roundTrip starts no dial after close. The request's context must end with the transport's life.
func (t *transport) roundTrip(request *http.Request) (*http.Response, error) {
	t.trips.RLock()
	defer t.trips.RUnlock()
	if err := t.life.Err(); err != nil {
		return nil, err
	}
	return t.http.RoundTrip(request)
}

// jsonCall describes a request in JSON. Both request and reply may be nil.
func jsonCall(method, path string, request, reply any) call {
	c := call{method: method, path: path, contentType: "application/json", attempts: &attempts{}}
	if request != nil {
		c.body = func() ([]byte, error) { return encodeJSON(request) }
	}
	if reply != nil {
		c.read = func(data []byte) error { return json.Unmarshal(data, reply) }
	}
	return c
}

// do repeats a call until it succeeds, fails for good, or runs out of time.
func (t *transport) do(caller context.Context, c call) error {
	ctx, unlink := either(caller, t.life)
	defer unlink()
	ctx, cancel := context.WithTimeout(ctx, t.config.Timeout+c.wait)
	defer cancel()

	changeID := rand.Text()
	last := newError(ErrTimeout, "Config.Timeout has passed")
	unreachable := make([]error, len(t.nodes))
	for failures := 0; ctx.Err() == nil && t.life.Err() == nil; failures++ {
		index, round := t.routes.choose(c.search), failures/len(t.nodes)
		err := t.attempt(ctx, c, index, changeID, t.patience(c, round))
		if err == nil {
			return nil
		}
		last = asError(err)
		c.unknown = c.method != "GET" && (c.unknown || last.OutcomeUnknown)
		if !last.transient() {
			return last.withOutcome(c.unknown)
		}
		if errors.Is(ctx.Err(), context.Canceled) || caller.Err() != nil {
			break
		}
		t.config.Logger.DebugContext(ctx, "phxqueue request failed", "url", t.nodes[index].url, "path", c.path, "error", err)
		if last.Code == ErrUnreachable {
			unreachable[index] = fmt.Errorf("%s: %w", t.nodes[index].url, last.cause)
			last = newError(ErrUnreachable, "no node has answered: %w", errors.Join(unreachable...))
		} else {
			c.failsEarly = false
		}
		if hasCode(last, ErrOverloaded, ErrRateLimited) {
			sleep(ctx, cmp.Or(last.retryAfter, time.Second)+backoff(0))
			continue
		}
		t.routes.failed(index)
		if (failures+1)%len(t.nodes) == 0 {
			if c.failsEarly && !errors.Is(last, errSilent) {
				break
			}
			sleep(ctx, backoff(round))
		}
	}
	if caller.Err() != nil {
		last = contextError(caller)
	} else if t.life.Err() != nil {
		last = closedError()
	}
	return last.withOutcome(c.unknown)
}

// patience returns the time limit of an attempt. It grows, because a healthy node is slow during an election.
func (t *transport) patience(c call, round int) time.Duration {
	if len(t.nodes) == 1 && c.silence == 0 {
		return c.wait + t.config.Timeout
	}
	return c.wait + cmp.Or(c.silence, t.config.FailoverAfter)<<min(round, 4)
}

var errSilent = errors.New("no reply in time")

func (t *transport) attempt(ctx context.Context, c call, index int, changeID string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	request, err := t.newRequest(ctx, c, t.nodes[index], changeID)
	if err != nil {
		return err
	}
	var data bytes.Buffer
	response, err := t.roundTrip(request)
	if err == nil {
		defer response.Body.Close()
		data.Grow(int(min(response.ContentLength, maxReplyBytes)) + bytes.MinRead)
		_, err = data.ReadFrom(io.LimitReader(response.Body, maxReplyBytes))
	}
	if err != nil {
		if ctx.Err() != nil {
			err = errSilent
		}
		return newError(ErrUnreachable, "%w", err).withOutcome(connected.Load())
	}
	if now, err := strconv.ParseInt(response.Header.Get("PhxQueue-Time"), 10, 64); err == nil {
		t.nodes[index].offsetMS.Store(now - time.Now().UnixMilli())
	}
	if response.StatusCode/100 != 2 {
		return readProblem(response, data.Bytes())
	}
	if c.contentType == protobufType {
		if !isProtobuf(response) {
			return fmt.Errorf("its type is %q", response.Header.Get("Content-Type"))
		}
		t.routes.answered(c.search, index, response.Header.Get("PhxQueue-Leader") != "")
	}
	if c.read == nil {
		return nil
	}
	return c.read(data.Bytes())
}

func (t *transport) newRequest(ctx context.Context, c call, n *node, changeID string) (*http.Request, error) {
	var body []byte
	if c.body != nil {
		var err error
		if body, err = c.body(); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, c.method, n.url+c.path, bytes.NewReader(body))
	if err != nil {
		return nil, invalid("%w", err)
	}
	if t.config.APIKey != "" {
		request.Header.Set("Authorization", "Bearer "+t.config.APIKey)
	}
	c.last = time.Now()
	if c.first.IsZero() {
		c.first = c.last
	}
	if c.method != "GET" {
		var age time.Duration
		if c.repeated() {
			age = c.last.Sub(c.first)
		}
		deadline, _ := ctx.Deadline()
		request.Header.Set("Content-Type", c.contentType)
		request.Header.Set("PhxQueue-Change", fmt.Sprintf("id=%s, sent=%d, timeout=%d, age=%d",
			changeID, c.last.UnixMilli()+n.offsetMS.Load(), max(1, milliseconds(time.Until(deadline))), milliseconds(age)))
	}
	return request, nil
}

func isProtobuf(response *http.Response) bool {
	return strings.Contains(response.Header.Get("Content-Type"), "protobuf")
}

func readProblem(response *http.Response, data []byte) *Error {
	status := response.StatusCode
	problem := &Error{}
	var d decoder
	if isProtobuf(response) {
		problem = d.problem(data)
	} else {
		d.err = json.Unmarshal(data, problem)
	}
	if d.err != nil || problem.Code == "" || problem.Detail == "" {
		problem = newError(ErrBadReply, "%s answered %s, and may not be a PhxQueue node", response.Request.URL.Host, response.Status)
		problem.Retryable = status == 408 || status == 429 || status >= 502 && status <= 504 || status >= 520 && status <= 524
		problem.OutcomeUnknown = problem.Retryable || status >= 500
	}
	problem.Status = status
	if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 16); err == nil {
		problem.retryAfter = time.Duration(seconds) * time.Second
	}
	return problem
}
