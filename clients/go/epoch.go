package punctual

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	epochHeader  = "X-Write-Epoch"
	holdTimeMin  = time.Second
	holdTimeMax  = 5 * time.Second
	heldPollTime = 5 * time.Millisecond
)

var (
	errNotSent    = errors.New("the write ran out of time before it was sent")
	errCallerGone = errors.New("a caller of the batch has stopped waiting")
)

// writeEpoch numbers a client's writes, so that a write whose caller has given up cannot arrive late and undo a later
// one. Giving up starts a new epoch. Once the server has seen an epoch, it rejects writes of earlier ones.
// docs/reference/http-api.md has the protocol.
//
// The client resends a rejected write. If other callers keep giving up, each resend could be rejected again, so writes
// of later epochs wait while a resend is in flight.
type writeEpoch struct {
	mu       sync.Mutex
	value    string
	number   int
	inFlight map[*attempt]bool // the current epoch's unfinished attempts
	holding  map[*attempt]bool // the resent writes in flight, which writes of later epochs wait for
}

// write holds the details of a request that writeEpoch needs.
type write struct {
	callers []<-chan struct{} // for a batch: one channel for each caller, closed when it stops waiting
	hold    time.Duration     // how long writes of later epochs wait for the next attempt
}

type attempt struct {
	write
	done  <-chan struct{}
	epoch string
	began time.Time
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func (a *attempt) isAbandoned() bool {
	for _, done := range a.callers {
		if isClosed(done) {
			return true
		}
	}
	return isClosed(a.done)
}

// begin gives an attempt its epoch. The attempt must be passed to finish.
func (e *writeEpoch) begin(ctx context.Context, w write) (*attempt, error) {
	a := &attempt{write: w, done: ctx.Done()}
	for !e.admit(a) {
		if ctx.Err() != nil {
			return nil, errNotSent
		} else if a.isAbandoned() {
			return nil, errCallerGone
		}
		select {
		case <-time.After(heldPollTime):
		case <-ctx.Done():
		}
	}
	return a, nil
}

func (e *writeEpoch) admit(a *attempt) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.value == "" {
		e.holding = map[*attempt]bool{}
		e.start(randomID(), 0)
	}
	// End the epoch here if a write in flight was cancelled. A program can send its next write before the goroutine of
	// the cancelled one has noticed.
	for other := range e.inFlight {
		if other.isAbandoned() {
			e.advance()
			break
		}
	}
	for repeat := range e.holding {
		if repeat.epoch != e.value && time.Since(repeat.began) < repeat.hold {
			return false
		}
	}
	if a.isAbandoned() {
		return false
	}
	a.epoch, a.began, e.inFlight[a] = e.value, time.Now(), true
	if a.hold > 0 {
		e.holding[a] = true
	}
	return true
}

// finish records an attempt's result, and starts a new epoch if a copy of the write may still reach the server. It
// reports whether the server rejected the write because this client had already moved to a later epoch.
func (e *writeEpoch) finish(a *attempt, got httpResult) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.inFlight, a)
	delete(e.holding, a)
	switch {
	case a.epoch != e.value:
		return isStale(got)
	case isStale(got):
		e.start(randomID(), 0) // another process has this client id, such as a copy from the same snapshot
	case got.err != nil || got.isCopied || got.StatusCode >= 500 || got.StatusCode == http.StatusRequestTimeout:
		e.advance()
	}
	return false
}

func (e *writeEpoch) advance() {
	client, _, _ := strings.Cut(e.value, ".")
	e.start(client, e.number+1)
}

func (e *writeEpoch) start(client string, number int) {
	e.value, e.number, e.inFlight = client+"."+strconv.Itoa(number), number, map[*attempt]bool{}
}
