package punctual

import (
	"errors"
	"net/http"
	"net/url"
	"time"

	"punctual/api"
)

// submitHow holds the options of a submission that are not part of its body.
type submitHow struct {
	batch       *fakeBatch
	replayed    *fakeJob
	keepsLatest bool
	maxWait     *time.Duration
}

func (how *submitHow) readDebounce(query url.Values) error {
	how.keepsLatest = query.Get("keep_latest") == "true"
	if !query.Has("max_wait") {
		return nil
	}
	maxWait, isValid := parseSpan(api.Span(query.Get("max_wait")))
	if how.maxWait = &maxWait; !isValid || !how.keepsLatest {
		return refusal(400, "invalid_parameter", "max_wait must be a duration such as 1m, and needs keep_latest")
	}
	return nil
}

// joinSequence adds job to the end of its sequence. The exception is a replay: if replayed is the dead letter that
// blocks the sequence, job replaces it at the front.
func (f *Fake) joinSequence(job, replayed *fakeJob) {
	if job.Sequence == nil {
		return
	}
	name := [2]string{job.Tenant, job.Sequence.Key}
	if line := f.sequences[name]; len(line) > 0 && line[0] == replayed {
		line[0] = job
	} else {
		f.sequences[name] = append(line, job)
	}
}

// settleSequences removes the ended jobs from the front of each sequence, and makes the next job ready.
func (f *Fake) settleSequences() {
	for name, line := range f.sequences {
		for len(line) > 0 && !line[0].isOpen() && !line[0].holdsSequence() {
			line = line[1:]
		}
		if f.sequences[name] = line; len(line) == 0 {
			delete(f.sequences, name)
		} else if line[0].State == api.ExecutionStateWaiting {
			line[0].State = api.ExecutionStateReady
		}
	}
}

func (j *fakeJob) holdsSequence() bool {
	return j.State == api.ExecutionStateDeadLettered && !j.isDiscarded && deref(j.Sequence.OnFailure) != api.OnFailureContinue
}

// steerDeadLetter replays or discards a dead letter. It returns the new job that a replay creates, and the HTTP status.
func (f *Fake) steerDeadLetter(tenant, id, action string) (replay *fakeJob, status int64, err error) {
	switch job := f.find(tenant, id); {
	case job == nil || job.isDiscarded:
		return nil, 0, refusal(404, "execution_not_found", "there is no execution %s", id)
	case job.State != api.ExecutionStateDeadLettered:
		return nil, 0, refusal(409, "not_dead_lettered", "the execution %s is %s, and not a dead letter", id, job.State)
	case action == ":discard":
		job.isDiscarded = true
		f.settle()
		return nil, http.StatusNoContent, nil
	case job.BatchID != nil:
		return nil, 0, refusal(422, "not_supported", "the fake does not replay a member of a batch")
	case job.replay != nil:
		return job.replay, http.StatusOK, nil
	default:
		body := job.body
		body.ExecutionID, body.Delay, body.DueAt, body.After, body.RunIf, body.Otherwise = nil, nil, nil, nil, nil, nil
		job.replay, err = f.submit(tenant, body, submitHow{replayed: job})
		return job.replay, http.StatusCreated, err
	}
}

func (f *Fake) steerDeadLetters(tenant, action string, content []byte) (any, error) {
	var choice api.DeadLetterChoice
	if err := decodeStrictly(content, &choice); err != nil {
		return nil, err
	} else if choice.Filter != nil {
		return nil, refusal(422, "not_supported", "the fake takes dead letters only by their ids")
	}
	var results api.DeadLetterResults
	for _, id := range choice.ExecutionIDs {
		replay, status, err := f.steerDeadLetter(tenant, id, action)
		item := api.DeadLetterResult{ExecutionID: id, ReplayedAs: optional(deref(replay).ExecutionID), Result: api.ItemStatus{Status: status}}
		if refused := (&RefusedError{}); errors.As(err, &refused) {
			item.Result = api.ItemStatus{Status: refused.Status, Problem: &refused.Problem}
		}
		results.Items = append(results.Items, item)
	}
	return results, nil
}
