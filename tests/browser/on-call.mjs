// On call with a team's token: create a channel and a schedule, read a failure, search its log, acknowledge and mute.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { smtpServer } from './smtp.mjs';

const path = '/t/billing/schedules/ledger.sync';
// The first run prints more than two pages of log. The sixth and later runs fail.
// The error goes to standard output too, because a busy worker can read two pipes in either order.
const job = `echo >>"$0"; run=$(wc -l <"$0")
  printf '\\033[32mconnected\\033[0m to <ledger-db>\\n'
  seq -f 'copied entry %g' $((run == 1 ? 30000 : 8))
  [ "$run" -lt 6 ] || { echo 'could not write to ledger-db: permission denied'; exit 1; }`;

// Returns the pages that are worth looking at afterwards.
export async function onCall({ base, api, punctual, visitor, says, press, token }) {
  const worker = spawn(process.env.PUNCTUAL_BIN, ['worker', '--queue', 'ledger', '--worker-id', 'ledger-1', '--', 'sh', '-c', job, `${process.env.CLUSTER_DIR}/ledger-runs`], { stdio: 'ignore' });
  worker.unref();
  process.on('exit', () => worker.kill('SIGKILL'));
  const page = await visitor({ timezoneId: 'Asia/Kolkata' }, token);
  const field = label => page.getByLabel(label, { exact: true });
  const follow = (name, part = page) => Promise.all([page.waitForEvent('load'), part.getByRole('link', { name, exact: true }).first().click()]);
  async function fill(fields) {
    for (const [label, text] of Object.entries(fields)) await field(label).fill(text);
  }
  async function act(name, fields = {}, part = page) {
    await follow(name, part);
    await fill(fields);
    await press(page, name);
  }

  const menu = await page.locator('nav a').evaluateAll(links => Promise.all(links.map(async it => [it.text, (await fetch(it.href)).status])));
  assert.deepEqual([menu.length, menu.filter(([, status]) => status !== 200)], [14, []]);

  const mail = await smtpServer();
  for (const result of ['The test message was delivered', 'a channel with this name exists']) {
    await follow('Channels');
    await follow('New channel');
    await field('Type').selectOption('slack');
    assert(await field('URL').isVisible() && !await field('From').isVisible() && !await field('Key').isVisible());
    await field('Type').selectOption('email');
    await fill({ Name: 'night', URL: mail.url, From: 'punctual@example.com', To: 'night@example.com' });
    await press(page, 'Save and test');
    await says(page, result);
  }
  await follow('Back');
  await act('Test');
  await says(page, 'was delivered');
  assert.match(mail.messages[0], /^To: night@example.com$/m);
  await act('Mute', { 'Mute for': '2h' });
  await says(page, 'muted until');

  const form = '/do/createSchedule?tenant=billing';
  await page.goto(base + form);
  await field('Job for my workers').check();
  assert(!await field('Maximum attempts').isVisible());
  assert((await field('Queue').evaluate(it => [...it.list.options].map(option => option.value))).includes('invoices'));
  await field('Time zone').selectOption('UTC');
  for (const label of ['Cron', 'night']) await field(label).check();
  await page.locator('summary', { hasText: 'Advanced' }).click();
  await fill({
    Name: 'ledger.sync', 'Cron expression': '0 3 1 1 *', Queue: 'ledger', 'Other events': 'running_longer_than:1h',
    'Maximum attempts': '1', 'Notify after failures': '2', Description: 'Copies the ledger.\nOwned by billing.',
  });
  for (const event of ['problem', 'attempt failed']) await field(event).check();
  for (const name of ['Preview', 'Save']) await press(page, name);
  punctual('schedule', 'set', 'ledger.sync', '--jitter', '5m', '--tenant', 'billing');
  const definition = async () => ({ ...await api('/v1/tenants/billing/schedules/ledger.sync'), status: 0, revision: 0, generation: 0 });
  const before = await definition();
  assert(['problem', 'attempt_failed', 'running_longer_than:1h'].every(event => before.notify.on.includes(event)));
  assert.equal(before.notify.after_failures, 2);
  await follow('Edit');
  await fill({ Payload: '{"books": "all"}' });
  for (const name of ['Preview', 'Save']) await press(page, name);
  assert.deepEqual(await definition(), { ...before, payload: { books: 'all' } }, 'an edit keeps what the form does not show');

  const runs = [];
  while (runs.length < 6) {
    runs.push(JSON.parse(punctual('schedule', 'trigger', 'ledger.sync', '--tenant', 'billing', '-o', 'json')).execution_id);
    for (let tries = 0; !(await api(`/v1/tenants/billing/executions/${runs.at(-1)}`)).finished_at; tries++) {
      assert(tries < 1800, 'the run does not finish');
      await page.waitForTimeout(50);
    }
  }
  await follow('Workers');
  await page.locator('table', { hasText: 'Your queues' }).getByRole('link', { name: 'ledger' }).waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /crm|weather/);
  await follow('Schedules');
  assert.equal(await page.getByRole('row', { name: 'ledger.sync' }).locator('.state').innerText(), '✕ failed');
  await follow('Overview');
  const problem = page.locator('.needs li', { hasText: 'ledger.sync' });
  await act('Acknowledge', {}, problem);
  assert.equal(await problem.count(), 0);
  await follow('All problems (1 acknowledged)');
  await follow('Open', problem.filter({ hasText: 'Acknowledged by on-call' }));
  assert.match(await page.locator('.problem').innerText(), /permission denied/);
  await says(page, '5 of 6');
  await act('Mute', { 'Mute for': '2h' });
  await says(page, 'muted until');
  await act('Unmute');
  assert.doesNotMatch(await page.locator('main').innerText(), /muted until/);

  const due = page.locator('#next time').first();
  assert.match(await due.innerText(), /-01-01 03:0/);
  await page.getByRole('button', { name: 'UTC' }).click();
  await page.reload();
  assert.match(await due.innerText(), /-01-01 08:3/);

  const execution = place => `/t/billing/executions/${runs.at(place)}`;
  await page.goto(base + execution(0));
  await fill({ 'Search the whole log': 'Connected to <ledger' });
  await press(page, 'Search');
  await says(page, 'line 1: connected to <ledger-db>');
  await fill({ Text: 'entry 30000' });
  await press(page, 'Search');
  await says(page, 'line 30001: copied entry 30000');
  await page.context().close();
  console.log('a team creates a channel and a schedule, acknowledges and mutes its failure, and searches a long log');
  return { failing: path, finished: execution(-2), problems: '/problems', 'log-search': `${execution(0)}/search?text=999`, 'new-channel': '/do/putChannel?tenant=billing' };
}
