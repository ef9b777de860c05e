package punctual

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"punctual/api"
)

const (
	relayRowsMax     = 200
	relayRequestsMax = 16
	relayInterval    = 200 * time.Millisecond
	// The time limit for submitting one batch of outbox rows. After it, the relay starts no more requests for that
	// batch. It must be shorter than the database's timeout for idle transactions, because the relay's transaction is
	// idle while it submits.
	relaySubmitTime = 30 * time.Second
	// The timeout for relaying one batch of rows. Without it, the relay would wait for ever on a database connection that
	// a failover or a firewall has silently dropped.
	relayBatchTime = 2 * time.Minute
	// The retry delay that means "never": 100 years. Some drivers cannot read PostgreSQL's 'infinity'.
	neverSeconds = 100 * 365 * 86_400
	// SQL that makes the database disconnect a frozen relay after a minute, which unlocks the relay's rows. It sets two
	// timeouts: one for an idle transaction, and tcp_user_timeout for a relay that freezes while it receives rows. It does
	// not change a timeout that is already shorter.
	limitLocks = "select set_config(name, '60000', true) from unnest(array['idle_in_transaction_session_timeout', 'tcp_user_timeout']) " +
		`as name where cast(regexp_replace(current_setting(name), '^([0-9]+)$', '\1ms') as interval) not between '1ms' and '1min'`
)

var traceOfRow = regexp.MustCompile(`^([0-9a-f-]{55})(?: ([ -~]+))?$`)

// isErrorOfOldKey matches the errors after which the relay retries an outbox row without its idempotency key. The
// server remembers the response to an idempotency key for a day, so a retry with the same key would fail in the same
// way. The row's execution id still prevents a duplicate job.
//
// idempotency_conflict occurs if a relay written in another language has already sent the row, encoded differently.
var isErrorOfOldKey = regexp.MustCompile(`^(unique_key_held|idempotency_conflict)`).MatchString

// RelayConfig makes a [Worker] run a relay, which reads committed jobs from the outbox table (Config.OutboxTable) and
// submits them to the server. Any number of relays may run at once.
type RelayConfig struct {
	// DB is the application's PostgreSQL database. For a pool of pgx 5, pass stdlib.OpenDBFromPool(pool).
	DB *sql.DB
	// Monitor is a name for this outbox. With it, Punctual reports a problem if rows are stuck or no relay runs.
	Monitor string
}

// relay moves jobs from the outbox table to the server. It locks rows, submits them, deletes them and commits. If it
// dies before the commit, another relay submits the rows again. That creates no duplicates, because the row's id is the
// idempotency key, and the job's default execution id is derived from it too.
type relay struct {
	RelayConfig
	client *Client
	log    Logger
	// The rows that were sent to the server, but whose results are not yet committed to the database. The next
	// transaction records these results instead of sending the rows again. Otherwise, if sending a batch took so long
	// that the database closed the idle transaction, the relay would resend that batch for ever.
	unrecorded []outboxRow
}

type outboxRow struct {
	id, tenant, body, trace, lastError string
	err                                error // the outcome of its submission
}

// run relays until ctx ends. It returns an error only for a wrong set-up, such as a missing table or privilege.
func (r *relay) run(ctx context.Context) error {
	if r.DB == nil {
		return errors.New("punctual: the relay has no database; set RelayConfig.DB")
	}
	monitor, err := newOutboxMonitor(r)
	if err != nil {
		return err
	}
	var failures backoff
	for hasWorked := false; ctx.Err() == nil; {
		pause := relayInterval
		count, err := r.relayOnce()
		switch {
		case err != nil && !hasWorked && isMisuseOfDatabase(err):
			return fmt.Errorf("punctual: cannot read the outbox %s: %w", r.client.outboxTable, err)
		case err != nil:
			pause = failures.next(0)
			r.log.Printf("punctual: cannot use the outbox's database; trying again in %v: %v", pause.Round(time.Millisecond), err)
		default:
			if failures, hasWorked = 0, true; count == relayRowsMax {
				pause = 0
			}
			if err := monitor.poll(ctx); err != nil {
				return err
			}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	return nil
}

// isMisuseOfDatabase recognises a missing table, column or privilege, in the errors of lib/pq and pgx.
func isMisuseOfDatabase(err error) bool {
	var coded interface{ SQLState() string }
	return errors.As(err, &coded) && strings.HasPrefix(coded.SQLState(), "42")
}

// relayOnce relays one batch, and returns its number of rows. A shutdown does not interrupt it.
func (r *relay) relayOnce() (int, error) {
	ctx, cancel := context.WithTimeout(context.Background(), relayBatchTime)
	defer cancel()
	tx, err := r.DB.BeginTx(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, limitLocks); err != nil {
		return 0, err
	}
	if r.unrecorded == nil {
		rows, err := r.lock(ctx, tx)
		if err != nil {
			return 0, err
		}
		r.submitAll(ctx, rows)
		r.unrecorded = rows
	}
	rows := r.unrecorded
	if err := r.record(ctx, tx, rows); err != nil {
		return 0, err
	}
	r.unrecorded = nil
	return len(rows), nil
}

func (r *relay) lock(ctx context.Context, tx *sql.Tx) (locked []outboxRow, err error) {
	rows, err := tx.QueryContext(ctx, fmt.Sprintf("select id::text, tenant, body::text, coalesce(traceparent, ''), coalesce(error, '') "+
		"from %s where send_at <= now() order by send_at limit %d for update skip locked", r.client.outboxTable, relayRowsMax))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var row outboxRow
		if err := rows.Scan(&row.id, &row.tenant, &row.body, &row.trace, &row.lastError); err != nil {
			return nil, err
		}
		locked = append(locked, row)
	}
	return locked, rows.Err()
}

// submitAll tries once to submit each row. If the server rejects a row because of a quota, submitAll does not wait and
// retry, because waiting would keep all rows of the batch locked in the database.
func (r *relay) submitAll(ctx context.Context, rows []outboxRow) {
	var outage atomic.Pointer[UnavailableError]
	var submitting sync.WaitGroup
	slots, began := make(chan struct{}, relayRequestsMax), time.Now()
	for i := range rows {
		slots <- struct{}{}
		if time.Since(began) > relaySubmitTime {
			outage.CompareAndSwap(nil, &UnavailableError{Err: context.DeadlineExceeded})
		}
		submitting.Add(1)
		go func(row *outboxRow) {
			defer func() { <-slots; submitting.Done() }()
			var failure *UnavailableError
			if failure = outage.Load(); failure != nil {
				row.err = failure
			} else if row.err = r.submit(ctx, *row); errors.As(row.err, &failure) && !failure.isBusy {
				outage.Store(failure)
			}
		}(&rows[i])
	}
	submitting.Wait()
}

// submit sends one row to the server. It must handle any content, because any program may have written the row.
func (r *relay) submit(ctx context.Context, row outboxRow) error {
	var body map[string]json.RawMessage
	if json.Unmarshal([]byte(row.body), &body) != nil || body == nil {
		return errors.New("the row is not a valid submission: body must be a JSON object")
	}
	var known struct {
		ID       string `json:"execution_id"`
		Kind     string
		Sequence any
		Unique   *struct{ Key string }
		Labels   map[string]string
	}
	_ = json.Unmarshal([]byte(row.body), &known) // ignore a wrong type here, because the server reports it
	if known.Sequence != nil {
		return errors.New("the outbox cannot add a job to a sequence, because it relays rows in any order; enqueue after the commit")
	}
	ownID := "outbox-" + row.id
	if id := string(body["execution_id"]); id == "" || id == "null" || id == `""` {
		known.ID, body["execution_id"] = ownID, json.RawMessage(`"`+ownID+`"`)
	}
	header := http.Header{"Idempotency-Key": {row.id}}
	needsKind := known.Unique != nil && known.Labels[sameTaskLabel] == sameTask
	if !needsKind {
		header.Set("Prefer", "return=minimal")
	}
	if isErrorOfOldKey(row.lastError) {
		header.Del("Idempotency-Key")
	}
	if trace := traceOfRow.FindStringSubmatch(row.trace); trace != nil {
		if header.Set("Traceparent", trace[1]); trace[2] != "" {
			header.Set("Tracestate", trace[2])
		}
	}
	var response struct {
		ID   string  `json:"execution_id"`
		Kind *string `json:"kind"`
	}
	path := "/v1/tenants/" + url.PathEscape(row.tenant) + "/executions"
	err := r.client.callOnce(ctx, tryTimeMax, api.Request{Method: http.MethodPost, Path: path, Header: header, Body: body}, &response)
	// If the execution id that was derived from this row already exists, an earlier attempt has submitted the row.
	if isIDConflict(err) && known.ID == ownID {
		return nil
	}
	if err == nil && needsKind && response.Kind != nil && *response.Kind != known.Kind {
		return heldByOtherTask(known.Kind, known.Unique.Key, response.ID, *response.Kind)
	}
	return err
}

// record deletes the rows that were submitted, postpones the others, and commits.
func (r *relay) record(ctx context.Context, tx *sql.Tx, rows []outboxRow) error {
	var sent []string
	failed := filter(rows, func(row outboxRow) bool { return row.err != nil })
	for _, row := range filter(rows, func(row outboxRow) bool { return row.err == nil }) {
		sent = append(sent, row.id)
	}
	if sent != nil {
		query := "delete from " + r.client.outboxTable + " where id = any(cast(string_to_array($1, ',') as uuid[]))"
		if _, err := tx.ExecContext(ctx, query, strings.Join(sent, ",")); err != nil {
			return err
		}
	}
	for _, row := range failed {
		query := fmt.Sprintf("update %s set error = left($1, 2000), send_at = clock_timestamp() + interval '%d seconds' "+
			"where id = cast(cast($2 as text) as uuid)", r.client.outboxTable, retrySeconds(row.err))
		text := strings.ToValidUTF8(strings.ReplaceAll(strings.TrimPrefix(row.err.Error(), "punctual: "), "\x00", ""), "")
		if _, err := tx.ExecContext(ctx, query, text, row.id); err != nil {
			return err
		}
	}
	if failed != nil {
		r.log.Printf("punctual: %d outbox rows were not submitted, such as %s: %v", len(failed), failed[0].id, failed[0].err)
	}
	return tx.Commit()
}

func retrySeconds(err error) int64 {
	// Never retry a row whose execution id belongs to an existing job. The retry would succeed days later, once that job
	// is deleted from the history, and would then run a duplicate.
	if isIDConflict(err) {
		return neverSeconds
	}
	if unavailable := (*UnavailableError)(nil); errors.As(err, &unavailable) {
		return 1
	}
	return 60
}

func isIDConflict(err error) bool {
	var refused *RefusedError
	return errors.As(err, &refused) && refused.Code == "id_conflict"
}
