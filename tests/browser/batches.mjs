// Chains, batches and hosts with a team's token and without scripts: choose a run, retry a batch's failures, and retire a host.
import assert from 'node:assert/strict';

// Returns the pages that are worth looking at afterwards.
export async function chainsAndBatches({ base, headers, punctual, visitor, says, press, token }) {
  async function send(method, path, body = {}, auth = headers) {
    const response = await fetch(`${base}/v1/${path}`, { method, headers: { ...auth, 'content-type': 'application/json' }, body: JSON.stringify(body) });
    assert(response.ok, await response.clone().text());
    return response.json();
  }
  const billing = (method, path, body) => send(method, `tenants/billing/${path}`, body);
  const worker = { authorization: `Bearer ${punctual('token', 'create', 'fleet', '--role', 'worker', '--for-tenant', 'billing')}` };
  const claim = (host, wait_ms) => send('POST', 'queues/fleet/leases:claim', { worker_id: host, wait_ms, labels: { host, role: 'web' } }, worker);
  async function work(host, verb) {
    const [{ execution_id, attempt, fencing_token }] = (await claim(host, 30_000)).leases;
    await send('POST', `leases:${verb}`, { worker_id: host, leases: [{ execution_id, attempt, fencing_token }] }, worker);
  }
  const page = await visitor({ javaScriptEnabled: false }, token);
  async function reloadUntil(path, text) {
    for (let tries = 0; !(await (await page.goto(base + path)).text()).includes(text); tries++) {
      assert(tries < 300, `${path} does not show ${text}`);
      await page.waitForTimeout(100);
    }
  }
  const follow = name => Promise.all([page.waitForEvent('load'), page.getByRole('link', { name, exact: true }).last().click()]);

  for (const host of ['web-1', 'web-2', 'web-3']) await claim(host, 0);
  await reloadUntil('/hosts', 'web-3');
  await follow('Retire');
  await press(page, 'Retire');
  assert.deepEqual(await page.locator('tbody tr', { hasText: 'role=web' }).locator('td:first-child a').allInnerTexts(), ['web-1', 'web-2']);

  const job = { queue: 'fleet', retry: { max_attempts: 1 } }, chain = '/t/billing/schedules/rotate-logs';
  await billing('PUT', 'schedules/rotate-logs', { ...job, rule: { cron: '@yearly' }, each: 'host' });
  await billing('PUT', 'schedules/archive-logs', { queue: 'archive', after_schedules: ['rotate-logs'] });
  const { execution_id: run } = await billing('POST', 'schedules/rotate-logs:trigger');
  await work('web-1', 'complete');
  await work('web-2', 'fail');
  await reloadUntil(chain, '</b> skipped');
  await page.getByLabel('Run', { exact: true }).selectOption(run);
  await press(page, 'Show');
  assert.deepEqual(await page.locator('.chain .state').allInnerTexts(), ['✕ failed', '– skipped']);
  await page.getByRole('row', { name: 'web-2' }).getByRole('link', { name: 'failed' }).click();
  await follow(run);
  await says(page, '2 of 2 finished');
  await follow('Retry failures');
  await press(page, 'Retry failures');
  await says(page, 'are being retried');
  await page.context().close();
  console.log('a team retires a host, follows a failure from the grid to its batch, and retries it');
  return { chain, batches: '/t/billing/batches', batch: `/t/billing/batches/${run}`, hosts: '/t/billing/hosts' };
}
