// Creates, runs and edits a command job with the console's forms.
import assert from 'node:assert/strict';

export async function commands({ base, headers, api, visitor, says, press, pictures }) {
  const claim = { worker_id: 'db1-1', wait_ms: 0, labels: { host: 'db1', user: 'postgres' } };
  const request = { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: JSON.stringify(claim) };
  const page = await visitor({ javaScriptEnabled: false });
  for (let tries = 0; !(await api('/v1/tenants/default/hosts')).items.some(it => it.host === 'db1'); tries++) {
    assert(tries < 600, 'the host is not recorded');
    await fetch(`${base}/v1/queues/cron-db1/leases:claim`, request);
    await page.waitForTimeout(100);
  }
  const field = label => page.getByLabel(label, { exact: true });
  const stored = () => api('/v1/tenants/default/schedules/dump');
  const save = async () => { for (const name of ['Preview', 'Save']) await press(page, name); };

  await page.goto(`${base}/do/createSchedule?tenant=default`);
  assert(!await field('Payload').isVisible() && !await field('URL').isVisible());
  await field('Cron').check();
  await page.locator('summary', { hasText: 'Advanced' }).click();
  const typed = { Name: 'dump', 'Cron expression': '0 2 1 1 *', 'Shell command': 'pg_dump shop', User: 'postgres', Variables: 'A=1\nB=2' };
  for (const [label, text] of Object.entries(typed)) await field(label).fill(text);
  await field('Host').selectOption('db1');
  if (pictures) await page.screenshot({ path: `${pictures}/command-form.png`, fullPage: true });
  await save();
  await says(page, 'pg_dump on db1');
  const command = { shell: 'pg_dump shop', user: 'postgres', env: { A: '1', B: '2' } };
  assert.deepEqual((await stored()).command, { ...command, host: 'db1' });

  await page.getByRole('link', { name: 'Run now' }).first().click();
  assert.equal(await field('Shell command').inputValue(), 'pg_dump shop');
  await field('Variables').fill('A=3');
  await press(page, 'Run now');
  const runs = await api('/v1/tenants/default/executions?schedule=dump&view=full');
  assert.deepEqual(runs.items[0].payload, { ...command, env: { A: '3' } });

  await page.goto(`${base}/do/patchSchedule?tenant=default&schedule=dump`);
  await field('Job for my workers').check();
  await field('Payload').fill('7');
  await save();
  const { kind, payload, requires } = await stored();
  assert.deepEqual({ kind, payload, requires }, { kind: 'dump', payload: 7, requires: {} });
  await page.context().close();
  console.log('a command is created, run with other values and changed with one form each');
}
