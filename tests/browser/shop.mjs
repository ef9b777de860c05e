// Plays a small shop's jobs on a node with a manual clock, up to a morning on which one nightly job has failed.
const MINUTE = 60_000;
const T = '/v1/tenants/default';

// Name, cron expression or parent, host, user, command, usual seconds.
const JOBS = [
  ['db-backup', '0 2 * * *', 'db1', 'postgres', 'pg_dump -Fc shop -f /backup/shop.dump', 540],
  ['offsite-copy', 'db-backup', 'db1', 'backup', 'restic backup /backup', 780],
  ['invoices', '0 4 * * *', 'app1', 'shop', 'send-invoices --due today', 260],
  ['sales-report', '0 6 * * *', 'app1', 'shop', 'sales-report --mail finance', 95],
  ['search-index', '0 8,20 * * *', 'app1', 'shop', 'reindex --all', 1500],
  ['stock-sync', '0 */2 * * *', 'app1', 'shop', 'sync-stock --warehouse all', 40],
  ['rotate-logs', '0 0 * * *', null, 'root', 'logrotate /etc/logrotate.conf', 6],
  ['disk-report', 'rotate-logs', 'app1', 'shop', 'disk-report --all-hosts', 12],
];
const ORDERS_BY_HOUR = [3, 2, 1, 1, 1, 2, 4, 7, 9, 12, 14, 15, 18, 16, 13, 12, 14, 17, 21, 24, 22, 16, 10, 6];
const ERROR = 'cannot connect to mail.shop.example:587: connection refused';

function output(name, fails) {
  if (name !== 'invoices') return 'done\n';
  const start = 'loading orders that are due today\nfound 214 orders of 187 customers\n'
    + [50, 100, 150, 200, 214].map(count => `rendered ${count} of 214 invoices\n`).join('');
  return start + (fails ? `\x1b[33mwarning\x1b[0m: the mail server does not respond, trying again\n\x1b[31merror\x1b[0m: ${ERROR}\n` : 'sent 214 invoices\n');
}

// Plays the last `hours` hours before 08:12 on a day in the coming weeks.
export async function playShop(api, hours) {
  const morning = new Date(Date.now() + 14 * 1440 * MINUTE).setUTCHours(8, 0, 0, 0);
  const advance = async ms => Date.parse((await api('POST', '/v1/dev/clock:advance', { by: `${ms}ms` })).now);
  let now = await advance(1), seed = 7, order = 48_200;
  const random = () => (seed = seed * 16_807 % 2_147_483_647) / 2_147_483_647;
  const moveTo = async at => { now = await advance(Math.max(1, Math.round(at - now))); };
  const running = [];

  async function claim() {
    for (const host of ['app1', 'db1', 'web1']) {
      const queues = [`cron-${host}`, ...host === 'web1' ? ['mail'] : []];
      const { leases } = await api('POST', '/v1/leases:claim', { worker_id: host, queues, labels: { host, user: '*' }, max: 50, wait_ms: 0, lease_ms: 60 * MINUTE });
      for (const lease of leases) {
        const seconds = JOBS.find(([name]) => name === lease.schedule_id)?.[5];
        running.push({ host, lease, ends: now + (seconds ? seconds * (800 + 400 * random()) : 1400) });
      }
    }
    running.sort((a, b) => a.ends - b.ends);
  }

  async function finish({ host, lease: { execution_id, attempt, fencing_token, schedule_id }, ends }) {
    if (ends > now) await moveTo(ends);
    const fails = schedule_id === 'invoices' && morning - now < 1440 * MINUTE;
    const lease = { execution_id, attempt, fencing_token };
    const outcome = fails ? { error: { type: 'Exit', message: `exit status 1: ${ERROR}` } } : {};
    const logs = [{ ...lease, offset: 0, text: output(schedule_id, fails) }];
    await api('POST', `/v1/leases:${fails ? 'fail' : 'complete'}`, { worker_id: host, leases: [{ ...lease, ...outcome }], logs });
    if (JOBS.some(([, parent]) => parent === schedule_id)) {
      for (const step of [20, 20]) await moveTo(now + step);
      await claim();
    }
  }

  await moveTo(morning - (hours * 60 + 30) * MINUTE);
  await claim();
  while ((await api('GET', `${T}/hosts`)).items.length < 3) await moveTo(now + 100);
  for (const [name, when, host, user, shell] of JOBS) {
    const times = when.includes('*') ? { rule: { cron: when, time_zone: 'UTC' } } : { after_schedules: [when] };
    await api('PUT', `${T}/schedules/${name}`, { ...times, ...host ? {} : { each: 'host' }, command: { shell, user, host } });
  }
  for (let left = hours; left >= 0; left -= left > 24 ? 2 : 1) {
    await moveTo(morning - left * 60 * MINUTE);
    if (left <= 24) {
      const receipt = () => ({ kind: 'send-receipt', queue: 'mail', labels: { order: String(order++) } });
      await api('POST', `${T}/executions:batch`, { items: Array.from({ length: ORDERS_BY_HOUR[new Date(now).getUTCHours()] }, receipt) });
    }
    await moveTo(now + 8 + 30 * random());
    await claim();
    while (running[0]?.ends < morning + 12 * MINUTE) await finish(running.shift());
  }
  await moveTo(morning + 12 * MINUTE);
  await claim();
}
