// The morning after: read the night's timeline, then stop, rerun, copy and subscribe. Arguments: the address of an empty
// node with a manual clock, and a directory for the manual's pictures. With pictures, a whole week is played first.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import { playShop } from './shop.mjs';

const [base, pictures] = process.argv.slice(2);
const T = '/v1/tenants/default';
async function api(method, path, body) {
  const response = await fetch(base + path, { method, headers: { 'content-type': 'application/json' }, body: body && JSON.stringify(body) });
  assert(response.ok, `${path}: ${await response.clone().text()}`);
  return response.json();
}
for (let tries = 0; !(await api('GET', '/v1/activity').catch(() => ({}))).is_counted; tries++) {
  assert(tries < 900, 'the node does not start');
  await sleep(100);
}
await playShop(api, pictures ? 8 * 24 : 4);

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
const page = await browser.newPage();
page.setDefaultTimeout(90_000);
const click = (role, name, part = page) => Promise.all([page.waitForEvent('load'), part.getByRole(role, { name, exact: true }).first().click()]);
const says = text => page.locator('main').filter({ hasText: text }).waitFor();
const row = name => page.getByRole('row').filter({ has: page.getByRole('link', { name, exact: true }) });

async function picture(name, path, { width = 1280, height = 800, colorScheme = 'light', from } = {}) {
  await page.setViewportSize({ width, height });
  await page.emulateMedia({ colorScheme });
  await page.goto(base + path);
  const clip = from && { ...await page.locator(from).boundingBox(), height };
  await page.screenshot({ path: `${pictures}/${name}.png`, clip, fullPage: Boolean(from) });
}

async function isAccessible() {
  await page.evaluate(readFileSync(new URL('node_modules/axe-core/axe.min.js', import.meta.url), 'utf8'));
  const { violations } = await page.evaluate(() => globalThis.axe.run({ resultTypes: ['violations'] }));
  assert.deepEqual(violations.map(it => `${it.id}: ${it.nodes[0].html}`), []);
}

if (pictures) {
  const failed = (await api('GET', `${T}/dead-letters`)).items[0].execution_id;
  await picture('overview', '/', { width: 1120, height: 734 });
  await picture('phone', '/', { width: 390, height: 1000 });
  await picture('executions', '/executions', { colorScheme: 'dark' });
  await picture('execution', `/t/default/executions/${failed}`);
  await picture('schedule', '/t/default/schedules/invoices', { height: 892 });
  await picture('chain', '/t/default/schedules/rotate-logs', { from: '#chain', height: 464 });
  await picture('form', '/do/patchSchedule?tenant=default&schedule=db-backup', { height: 836 });
  await picture('schedules', '/schedules', { height: 700 });
  // These schedules fill the forecast. No worker serves their queue.
  const reports = { orders: '*/15 * * * *', returns: '5-55/10 9-17 * * *', visits: '*/5 6-22 * * *' };
  for (const [name, cron] of Object.entries(reports)) {
    await api('PUT', `${T}/schedules/${name}`, { rule: { cron }, queue: 'reports' });
    await api('POST', `${T}/schedules/${name}:trigger`, {});
  }
  await api('POST', '/v1/dev/clock:advance', { by: '2m' });
  await picture('forecast', '/forecast');
  await picture('queue', '/queues/reports', { height: 680 });
}

await page.goto(`${base}/schedules`);
assert.equal(await page.locator('.filter [name]:visible').count(), 3);
assert.equal(await row('search-index').locator('.state').innerText(), '▶ running');
await page.getByLabel('Host').fill('db1');
await page.getByLabel('More filters').check();
await page.getByLabel('Command contains').fill('restic');
await click('button', 'Filter');
assert.deepEqual(await page.locator('tbody td:first-child > .fit > a').allInnerTexts(), ['offsite-copy']);
assert.equal(await page.locator('.filter [name]:visible').count(), 4, 'a filter that is in use is not folded away');

await page.goto(base);
await isAccessible();
await page.getByRole('group', { name: 'Outcomes of invoices' }).locator('a[href]').click();
await page.locator('.runs .state', { hasText: 'failed' }).waitFor();
await page.goto(base);
await click('link', 'Stop', page.locator('#running'));
await click('button', 'Stop the job');
await page.locator('#running', { hasText: /search-index.*stopping/ }).waitFor();
await click('link', 'Rerun', page.locator('.needs li', { hasText: 'invoices' }));
await click('button', 'Rerun');
await says('The rerun has started');

await page.goto(`${base}/do/patchSchedule?tenant=default&schedule=invoices`);
await page.getByLabel('Shell command').fill('send-invoices --relay backup');
for (const name of ['Preview', 'Save', 'Cancel these runs', 'Cancel 1 execution']) await click('button', name);
assert.equal((await api('GET', `${T}/schedules/invoices`)).status.open.total, 0);

await api('POST', `${T}/schedules/invoices:trigger`, {});
await api('PATCH', `${T}/schedules/invoices`, { command: { shell: 'send-invoices --relay other' } });
await page.goto(`${base}/do/triggerSchedule?tenant=default&schedule=invoices&outdated=cancel`);
await says('This cancels 1 unfinished run');
await click('button', 'Run now');
await says('The execution was created');

await api('PUT', `${T}/schedules/imported`, {
  rule: { cron: '@daily', jitter: '5m' }, kind: 'command', queue: 'cron-db1', payload: { shell: 'vacuumdb --all', user: 'postgres' },
  requires: { user: 'postgres' }, labels: { source: 'crontab', origin: 'db1:/etc/crontab', team: 'data' },
});
for (const original of ['db-backup', 'imported']) {
  await page.goto(`${base}/schedules`);
  await click('link', 'Copy', row(original));
  await page.getByLabel('Host', { exact: true }).selectOption('web1');
  await page.getByLabel('User', { exact: true }).fill('ann');
  for (const name of ['Preview', 'Save']) await click('button', name);
  const [before, copy] = await Promise.all(['', '-copy'].map(end => api('GET', `${T}/schedules/${original}${end}`)));
  assert.deepEqual([copy.rule, copy.command], [before.rule, { ...before.command ?? before.payload, host: 'web1', user: 'ann' }]);
  assert.equal(copy.labels.origin, undefined, 'the next import would prune the copy');
}
await page.goto(`${base}/schedules`);
for (const verb of ['Pause', 'Resume']) {
  await click('link', verb, row('stock-sync'));
  await click('button', verb);
}
await page.goto(`${base}/find?q=restic`);
await row('offsite-copy').waitFor();

await api('PUT', `${T}/channels/ops`, { type: 'webhook', url: `${base}/unused` });
await page.goto(`${base}/channels`);
await page.getByRole('switch').check();
await page.getByLabel('Remind daily').check();
await click('button', 'Save');
await isAccessible();
const { on, channels } = await api('GET', `${T}/notify`);
assert.deepEqual([on.sort(), channels], [['cluster_problems', 'daily_reminder', 'problems'], ['ops']]);
await page.getByRole('switch').uncheck();
await click('button', 'Save');
assert.deepEqual(await api('GET', `${T}/notify`), {});
await browser.close();
console.log('in the morning, an operator reads the timeline, stops, reruns and copies jobs, and subscribes a channel');
