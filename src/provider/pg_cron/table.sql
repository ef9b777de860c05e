-- A row is the lock, the fence and the marker of one job. It stays when the job is deleted.
do $$ begin
  -- Nothing is created in a database without pg_cron.
  perform from cron.job limit 0;
  -- IF NOT EXISTS would need the privilege to create even if it exists.
  if to_regnamespace('punctual') is null then
    create schema punctual;
  end if;
  if to_regclass('punctual.jobs') is null then
    create table punctual.jobs (
      username text not null default current_user,
      name text not null,
      fence numeric not null,
      owner text,
      version bigint,
      changed_at timestamptz,
      -- Its latest id in cron.job, by which its runs are found.
      jobid bigint,
      -- A disabled job is kept here: switching one off in cron.job needs a grant that reaches other databases too.
      disabled_spec jsonb,
      primary key (username, name)
    );
  end if;
end $$;
