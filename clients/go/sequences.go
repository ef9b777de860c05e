package punctual

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"sync"

	"punctual/api"
)

var submitPath = regexp.MustCompile(`^/v1/tenants/([^/?]+)/executions(?::batch)?$`)

// sequenceLines makes a client send the jobs of each sequence in the order in which the program submitted them. A
// "line" is the list of a sequence's unfinished calls.
//
// A sequence is a set of jobs that run one at a time, in order. The server orders them as they arrive, so the client
// keeps at most one request in flight for each sequence. When a call fails, the next one proceeds, unless
// Config.StrictSequences makes the waiting calls fail too. A late copy of the failed call cannot break the order,
// because the server rejects it (see writeEpoch).
type sequenceLines struct {
	mu   sync.Mutex
	last map[string]*place // by tenant and key
}

// place is a call's position in the waiting line of each sequence to which it submits jobs.
type place struct {
	done   chan struct{} // closes when this call and all before it have ended
	gap    chan struct{} // closes when an earlier call has failed, and this one must fail too
	behind []*place      // the next call in each line
	cause  *place        // the latest failed call whose failure has spread to this one
}

// sequences returns the names of the sequences to which the request submits jobs. Requests that share a name are sent
// in order.
//
// The unique key of a debounced job (KeepLatest) is treated as a sequence name too. Order matters there because each
// submission replaces the one that reached the server before it.
func (r *request) sequences() map[string]bool {
	isDebounced := r.Query.Get("keep_latest") == "true"
	if r.Method != http.MethodPost || !isDebounced && !bytes.Contains(r.content, []byte(`"sequence"`)) {
		return nil
	}
	type member struct{ Sequence, Unique struct{ Key string } }
	var body struct {
		member
		Items []member
	}
	route := submitPath.FindStringSubmatch(r.Path)
	if route == nil || json.Unmarshal(r.content, &body) != nil {
		return nil
	}
	names := map[string]bool{}
	for _, one := range append(body.Items, body.member) {
		if one.Sequence.Key != "" {
			names[route[1]+" sequence "+one.Sequence.Key] = true
		} else if isDebounced && one.Unique.Key != "" {
			names[route[1]+" unique "+one.Unique.Key] = true
		}
	}
	return names
}

// wait blocks until the earlier calls to the named sequences have ended. If it returns no error, the caller must send
// its request and then call leave, passing whether the request failed. The call takes its place in all the named
// sequences in one atomic step, so two calls can never wait for each other.
func (s *sequenceLines) wait(ctx context.Context, names map[string]bool, isStrict bool) (leave func(hasFailed bool), err error) {
	var earlier []*place
	own := &place{done: make(chan struct{}), gap: make(chan struct{})}
	s.mu.Lock()
	if s.last == nil {
		s.last = map[string]*place{}
	}
	for name := range names {
		if last := s.last[name]; last != nil {
			earlier, last.behind = append(earlier, last), append(last.behind, own)
		}
		s.last[name] = own
	}
	s.mu.Unlock()
	passOn := func() {
		for _, one := range earlier {
			<-one.done
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for name := range names {
			if s.last[name] == own {
				delete(s.last, name)
			}
		}
		close(own.done)
	}
	for _, one := range earlier {
		select {
		case <-one.done:
		case <-own.gap:
		case <-ctx.Done():
			if isStrict {
				s.failBehind(own)
			}
			go passOn()
			return nil, &UnavailableError{Err: fmt.Errorf("the submission waited for earlier ones with the same key: %w", ctx.Err())}
		}
	}
	select {
	case <-own.gap:
		go passOn()
		return nil, refusal(http.StatusConflict, "sequence_gap",
			"the job was not stored, because an earlier submission to its sequence failed; submit that job first")
	default:
	}
	return func(hasFailed bool) {
		if hasFailed && isStrict {
			s.failBehind(own)
		}
		passOn()
	}, nil
}

// failBehind fails every call that waits behind the failed call. The failure spreads: each of those calls also fails
// the calls that wait behind it in any other sequence.
func (s *sequenceLines) failBehind(failed *place) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if failed.cause != nil {
		return
	}
	for reached := []*place{failed}; len(reached) > 0; reached = reached[1:] {
		for _, later := range reached[0].behind {
			if later.cause == nil {
				close(later.gap)
			}
			if later.cause != failed {
				later.cause, reached = failed, append(reached, later)
			}
		}
	}
}

// rejectsAnItem reports whether response is the result of a batch submission in which at least one job was rejected.
func rejectsAnItem(response []byte) bool {
	var list struct {
		Items []struct {
			Result struct{ Problem *api.Problem }
		}
	}
	_ = json.Unmarshal(response, &list) // the caller reports a response that cannot be decoded
	for _, item := range list.Items {
		if item.Result.Problem != nil {
			return true
		}
	}
	return false
}
