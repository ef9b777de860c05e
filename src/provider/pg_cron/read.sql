-- One statement, so job and marker are of one moment. The answer is a JSON array of ProviderJob.
with scheduled as (
  select coalesce(nullif(jobname::text, ''), 'jobid-' || jobid) as name, * from cron.job where username = current_user
), marked as (
  select * from punctual.jobs where username = current_user
), logged as (
  -- The history has no index by job, and may never have been pruned, so only its newest rows are read.
  select
    jobid, max(start_time) as started_at, max(runid) as newest,
    max(runid) filter (where status in ('succeeded', 'failed')) as finished
  from cron.job_run_details
  where runid > (select max(runid) - 100000 from cron.job_run_details)
    and jobid in (select jobid from scheduled where name = coalesce($input ->> 'name', name))
  group by jobid
)
select coalesce(json_agg(job), '[]') from (
  select
    name, m.owner, m.fence,
    case when s.jobid is null then m.disabled_spec else jsonb_strip_nulls(jsonb_build_object(
      'cron', s.schedule, 'sql', s.command, 'database', nullif(s.database, current_database()::text)
    )) end as spec,
    coalesce(s.active, false) as enabled,
    name in (select jobname::text from cron.job where username <> current_user and jobname is not null) as duplicate,
    date_trunc('milliseconds', m.changed_at) as changed_at,
    -- Only the cut of a move needs it. The history has no index by job, and may never have been pruned.
    case when s.jobid is null and $input ->> 'name' is not null then (
      select date_trunc('milliseconds', max(start_time)) from cron.job_run_details
      where jobid = m.jobid and runid > (select max(runid) - 100000 from cron.job_run_details)
    ) end as last_run_at,
    -- Only a privileged role can see cron.log_run.
    case when s.jobid is not null and ($input ->> 'runs')::boolean
      and not exists (select from pg_settings p where p.name = 'cron.log_run' and p.setting = 'off')
    then json_build_object(
      'started_at', date_trunc('milliseconds', l.started_at),
      'running', l.newest is distinct from l.finished,
      'succeeded', f.status = 'succeeded',
      'finished_at', date_trunc('milliseconds', f.end_time),
      'error', case when f.status = 'failed' then left(f.return_message, 500) end
    ) end as runs
  from scheduled s full join marked m using (name)
    left join logged l on l.jobid = s.jobid
    left join cron.job_run_details f on f.runid = l.finished
  where (s.jobid is not null or m.disabled_spec is not null) and name = coalesce($input ->> 'name', name)
  limit ($input ->> 'limit')::int
) job;
