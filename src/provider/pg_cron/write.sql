-- One Mutation. The time-outs free the lock if the client vanishes without closing its connection.
begin;
set local statement_timeout = $left_ms;
set local idle_in_transaction_session_timeout = $left_ms;
set local client_min_messages = error;
do $$
declare
  mutation constant jsonb := $input;
  job_name constant text := mutation ->> 'name';
  stays constant boolean := not (mutation -> 'delete')::boolean;
  runs constant boolean := stays and (mutation -> 'enabled')::boolean;
  present cron.job;
  new_id bigint;
begin
  if octet_length(job_name) > 63 then
    raise 'pg_cron truncates job names to 63 bytes; choose a shorter external_name' using errcode = '22001';
  end if;
  insert into punctual.jobs as j (name, fence) values (job_name, (mutation -> 'fence')::numeric)
    on conflict (username, name) do update set fence = excluded.fence where j.fence <= excluded.fence;
  if not found then
    raise 'a later change has already been made to this job, so this write is outdated' using errcode = 'PU412';
  end if;

  select * into present from cron.job
    where username = current_user and coalesce(nullif(jobname::text, ''), 'jobid-' || jobid) = job_name;
  -- cron.schedule replaces time and command only: it does not enable a job, name it, or change its database.
  if found and (runs and present.active and present.jobname = job_name and present.database = current_database()) is not true then
    if exists (
      select from cron.job_run_details
      where jobid = present.jobid and status not in ('succeeded', 'failed')
        and runid = (select max(runid) from cron.job_run_details where jobid = present.jobid)
    ) then
      raise 'the job is running, and pg_cron would cancel it; waiting for the run to finish' using errcode = '55006';
    end if;
    perform cron.unschedule(present.jobid);
  end if;
  if stays then
    -- Also for a disabled job, so that a move learns of a refusal before it disables its source.
    new_id := cron.schedule(job_name, mutation #>> '{spec,cron}', mutation #>> '{spec,sql}');
    if not runs then
      perform cron.unschedule(new_id);
    end if;
  end if;

  update punctual.jobs set
    owner = case when stays then mutation ->> 'owner' end,
    version = (mutation -> 'version')::bigint,
    changed_at = clock_timestamp(),
    jobid = case when runs then new_id else coalesce(present.jobid, jobid) end,
    disabled_spec = case when stays and not runs then mutation -> 'spec' end
  where username = current_user and name = job_name;
end $$;
\echo committing
commit;
