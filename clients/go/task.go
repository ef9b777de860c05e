package punctual

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"punctual/api"
)

// Options shape an execution. Zero fields keep the default of the task, else of the queue. Maps are merged.
type Options struct {
	Queue          string
	Priority       *int64            // 0 to 9; 9 goes first
	MaxAttempts    int               // including the first attempt
	Retry          *api.RetryPolicy  // the rest of the retry policy
	Timeout        time.Duration     // the time limit of each attempt
	ConcurrencyKey string            // limits how many executions with this key run at once
	Labels         map[string]string // to find the execution by
	Requires       map[string]string // labels that a worker must have
	Delay          time.Duration
	RunAt          time.Time
	UniqueKey      string         // at most one open execution has this key
	OnConflict     api.OnConflict // if the unique key is taken; by default the handle is that of the existing execution
	IdempotencyKey string         // enqueueing again with this key within 24 hours returns the first execution
	ExecutionID    string
	After          []string // ids of executions that must succeed first
	Batch          *Batch   // adds the job to this batch
	Tenant         string
	Traceparent    string // W3C trace context, which the handler finds in Job.Traceparent
}

func (o Options) over(base Options) Options {
	if o.After == nil {
		o.After = base.After
	}
	if o.Delay == 0 && o.RunAt.IsZero() {
		o.Delay, o.RunAt = base.Delay, base.RunAt
	}
	o.Queue, o.Tenant = or(o.Queue, base.Queue), or(o.Tenant, base.Tenant)
	o.Priority, o.Timeout = or(o.Priority, base.Priority), or(o.Timeout, base.Timeout)
	o.MaxAttempts = or(o.MaxAttempts, int(deref(deref(o.Retry).MaxAttempts)), base.MaxAttempts)
	o.Retry, o.ConcurrencyKey = or(o.Retry, base.Retry), or(o.ConcurrencyKey, base.ConcurrencyKey)
	o.Labels, o.Requires = merged(base.Labels, o.Labels), merged(base.Requires, o.Requires)
	o.UniqueKey, o.OnConflict = or(o.UniqueKey, base.UniqueKey), or(o.OnConflict, base.OnConflict)
	o.IdempotencyKey, o.ExecutionID = or(o.IdempotencyKey, base.IdempotencyKey), or(o.ExecutionID, base.ExecutionID)
	o.Traceparent, o.Batch = or(o.Traceparent, base.Traceparent), or(o.Batch, base.Batch)
	return o
}

func merged(maps ...map[string]string) map[string]string {
	all := map[string]string{}
	for _, one := range maps {
		for name, value := range one {
			all[name] = value
		}
	}
	return all
}

func (o Options) body(kind string, payload json.RawMessage) api.SubmitExecution {
	body := api.SubmitExecution{
		Kind: &kind, Payload: payload, Queue: optional(o.Queue), Priority: o.Priority, Retry: o.Retry,
		ConcurrencyKey: optional(o.ConcurrencyKey), Labels: o.Labels, Requires: o.Requires,
		ExecutionID: optional(o.ExecutionID), After: o.After,
	}
	if o.MaxAttempts != 0 {
		retry := deref(o.Retry)
		retry.MaxAttempts, body.Retry = api.Ptr(int64(o.MaxAttempts)), &retry
	}
	if o.Timeout != 0 {
		body.Timeouts = &api.Timeouts{Attempt: Span(o.Timeout)}
	}
	if o.Delay != 0 {
		body.Delay = Span(o.Delay)
	}
	if !o.RunAt.IsZero() {
		body.DueAt = api.Ptr(o.RunAt.UTC().Truncate(time.Millisecond))
	}
	if o.UniqueKey != "" {
		body.Unique = &api.Unique{Key: o.UniqueKey, OnConflict: api.Ptr(or(o.OnConflict, api.OnConflictReturnExisting))}
	}
	return body
}

// bodyInOwnQueue always names the queue. The default would be the batch's queue, which the task's workers may not serve.
func (o Options) bodyInOwnQueue(kind string, payload json.RawMessage) *api.SubmitExecution {
	o.Queue = or(o.Queue, "default")
	return api.Ptr(o.body(kind, payload))
}

// Span converts a duration for a field of package api. It is rounded to milliseconds, and a negative one becomes zero.
func Span(duration time.Duration) *api.Span {
	return api.Ptr(api.Span(fmt.Sprintf("%dms", greatest(duration, 0).Round(time.Millisecond).Milliseconds())))
}

// Task ties a name and default options to the types of the arguments and the result, which are stored as JSON.
// Use struct{} where there are none.
type Task[Args, Result any] struct {
	name     string
	defaults Options
}

// NewTask defines a task. The name is the kind of its executions.
func NewTask[Args, Result any](name string, defaults Options) Task[Args, Result] {
	return Task[Args, Result]{name, defaults}
}

// Name returns the kind of the task's executions.
func (t Task[Args, Result]) Name() string { return t.name }

// With returns the task with these options on top of its defaults.
func (t Task[Args, Result]) With(options Options) Task[Args, Result] {
	return Task[Args, Result]{t.name, options.over(t.defaults)}
}

// Enqueue stores an execution of the task and returns when it is durable. Concurrent calls share batch requests.
func (t Task[Args, Result]) Enqueue(ctx context.Context, client *Client, args Args) (*Handle[Result], error) {
	payload, err := encode(args)
	if err != nil {
		return nil, fmt.Errorf("punctual: cannot enqueue %s: %w", t.name, err)
	}
	handle := t.Handle(client, "")
	header := http.Header{"Prefer": {"return=minimal"}, "Idempotency-Key": {t.defaults.IdempotencyKey}}
	if t.defaults.Traceparent != "" {
		header.Set("Traceparent", t.defaults.Traceparent)
	}
	var response struct {
		ID string `json:"execution_id"`
	}
	path := "/v1/tenants/" + url.PathEscape(handle.Tenant) + "/executions"
	request := api.Request{Method: http.MethodPost, Path: path, Header: header, Body: t.defaults.body(t.name, payload)}
	if batch := t.defaults.Batch; batch != nil {
		request.Query, request.Body = batch.query(), t.defaults.bodyInOwnQueue(t.name, payload)
	}
	if err := client.Call(ctx, request, &response); err != nil {
		return nil, err
	}
	handle.ID = response.ID
	return handle, nil
}

// Handle returns the handle of an execution that was enqueued earlier.
func (t Task[Args, Result]) Handle(client *Client, executionID string) *Handle[Result] {
	return &Handle[Result]{ID: executionID, Tenant: or(t.defaults.Tenant, deref(t.defaults.Batch).Tenant, client.tenant), client: client}
}

// Register makes the worker run the task with this function. Call it before [Worker.Run].
func (t Task[Args, Result]) Register(worker *Worker, work func(ctx context.Context, job *Job, args Args) (Result, error)) {
	worker.taskQueues[or(t.defaults.Queue, "default")] = true
	worker.Register(t.name, func(ctx context.Context, job *Job) (any, error) {
		var args Args
		// This error is retried, because during a deploy a newer worker may understand the payload.
		if err := decode(job.Payload, &args); err != nil {
			return nil, fmt.Errorf("the payload of %s does not match %T: %w", t.name, args, err)
		}
		return work(ctx, job, args)
	})
}

// ParentResult returns this task's result for a job that ran after it. The parent is a schedule id, or an execution id
// from Options.After.
func (t Task[Args, Result]) ParentResult(job *Job, parent string) (result Result, err error) {
	for _, one := range job.Parents {
		switch {
		case deref(one.ScheduleID) != parent && one.ExecutionID != parent:
		case deref(one.State) != api.ExecutionStateSucceeded:
			state := or(string(deref(one.State)), "no longer in history")
			return result, fmt.Errorf("punctual: %s %s has no result, because it is %s", t.name, one.ExecutionID, state)
		case one.Truncated:
			return result, fmt.Errorf("punctual: the results of the parents are too large together; get %s with Handle", one.ExecutionID)
		default:
			return decodeResult[Result](one.ExecutionID, one.Result)
		}
	}
	return result, fmt.Errorf("punctual: job %s did not run after %s", job.ExecutionID, parent)
}

// ErrResultUnavailable means that a task succeeded, but its result was too large or was not JSON.
var ErrResultUnavailable = errors.New("punctual: the task succeeded, but its result was not stored")

// TaskFailedError means that an execution ended without success.
type TaskFailedError struct {
	Execution *api.Execution
	// Type and Message are those of the last error that an attempt reported, if any.
	Type, Message string
}

func (e *TaskFailedError) Error() string {
	text := fmt.Sprintf("punctual: %s %s ended as %s", e.Execution.Kind, e.Execution.ExecutionID, e.Execution.State)
	if e.Type != "" || e.Message != "" {
		text += fmt.Sprintf(": %s: %s", e.Type, e.Message)
	}
	return text
}

// Handle refers to an enqueued task.
type Handle[Result any] struct {
	ID     string // the execution id
	Tenant string

	client *Client
}

// Result waits until the task ends or the context does. If the task did not succeed, the error is a [*TaskFailedError].
func (h *Handle[Result]) Result(ctx context.Context) (result Result, err error) {
	for {
		execution, err := h.client.GetExecution(ctx, h.Tenant, h.ID, &api.GetExecutionOptions{WaitMS: 20_000, View: "basic"})
		switch {
		case err != nil:
			return result, err
		case execution.State == api.ExecutionStateSucceeded:
			return decodeResult[Result](h.ID, execution.Result)
		case execution.FinishedAt != nil:
			var last struct{ Type, Message string }
			for _, attempt := range execution.Attempts {
				_ = json.Unmarshal(attempt.Error, &last) // an attempt may have no error
			}
			return result, &TaskFailedError{execution, last.Type, last.Message}
		}
	}
}

func decodeResult[Result any](executionID string, stored json.RawMessage) (result Result, err error) {
	var leftOut struct {
		Is bool `json:"result_left_out"`
	}
	if json.Unmarshal(stored, &leftOut) == nil && leftOut.Is {
		return result, fmt.Errorf("%w: %s", ErrResultUnavailable, stored)
	}
	if err = decode(stored, &result); err != nil {
		err = fmt.Errorf("punctual: the result of %s does not match %T: %w", executionID, result, err)
	}
	return result, err
}

// Execution returns the execution as it is now, with its state, progress and attempts.
func (h *Handle[Result]) Execution(ctx context.Context) (*api.Execution, error) {
	return h.client.GetExecution(ctx, h.Tenant, h.ID, nil)
}

// Cancel cancels the task. If it is running, its context ends at the next lease renewal.
func (h *Handle[Result]) Cancel(ctx context.Context) (*api.CancelResult, error) {
	return h.client.CancelExecution(ctx, h.Tenant, h.ID, nil, nil)
}
