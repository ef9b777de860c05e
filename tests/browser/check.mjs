// The console in a real browser: what people do, in how few clicks, with and without scripts, on a phone, and for readers of
// screens. `scripts/checks/console` prepares three nodes. Arguments: the first one's address, and a directory for pictures.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createServer } from 'node:http';
import { readFileSync } from 'node:fs';
import { chromium } from 'playwright-core';
import { chainsAndBatches } from './batches.mjs';
import { commands } from './commands.mjs';
import { dailyWork } from './daily.mjs';
import { scheduleForm } from './forms.mjs';
import { addHost } from './hosts.mjs';
import { startIncident } from './incident.mjs';
import { longText } from './long-text.mjs';
import { onCall } from './on-call.mjs';
import { people } from './people.mjs';
import { plansAndDrift } from './plans.mjs';
import { tenants } from './tenants.mjs';

const [base, pictures] = process.argv.slice(2);
const axe = readFileSync(new URL('node_modules/axe-core/axe.min.js', import.meta.url), 'utf8');
const headers = { authorization: `Bearer ${process.env.PUNCTUAL_TOKEN}` };
const api = async path => (await fetch(base + path, { headers })).json();
const punctual = (...words) => execFileSync(process.env.PUNCTUAL_BIN, words, { encoding: 'utf8', stdio: 'pipe' }).trim();
const nodes = (...words) => execFileSync('scripts/dev-cluster', [...words, '--dir', process.env.CLUSTER_DIR], { stdio: 'ignore' });
const node = number => `http://127.0.0.1:${Number(new URL(base).port) + number - 1}`;
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });

// A page of a browser of its own, signed in.
async function visitor(options = {}, token = process.env.PUNCTUAL_TOKEN) {
  const page = await (await browser.newContext(options)).newPage();
  page.context().setDefaultTimeout(90_000);
  await page.goto(base);
  await page.getByLabel('Token').fill(token);
  await page.getByRole('button', { name: 'Sign in' }).click();
  await page.getByRole('button', { name: 'Sign out' }).waitFor();
  return page;
}

const group = (await api('/v1/tenants/default/dead-letters/groups')).items[0].group;
const dead = (await api('/v1/tenants/default/dead-letters?page_size=1')).items[0].execution_id;
const pages = {
  overview: '/', schedules: '/t/default/schedules', schedule: '/t/default/schedules/billing.close',
  versions: '/t/default/schedules/billing.close/versions', executions: '/t/default/executions',
  execution: `/t/default/executions/${dead}`, 'dead-letters': '/t/default/dead-letters',
  'dead-letter-group': `/t/default/dead-letters/${group}`, queues: '/queues', queue: '/queues/reports', operations: '/operations', tenants: '/tenants',
  forecast: '/forecast', workers: '/workers', cluster: '/cluster', audit: '/audit',
  edit: '/do/patchSchedule?tenant=default&schedule=billing.close', pause: '/do/pauseQueue?queue=reports', none: '/queues/none/at/all',
  channels: '/t/billing/channels', search: '/find?contains=report', busy: '/t/default/schedules/crm.pull', api: '/docs#submitExecution',
};

const desktop = { width: 1280, height: 800 };
// `rules` names the rules of axe that can give another result than in a view that is checked with all of them.
const views = {
  light: { viewport: desktop },
  dark: { viewport: desktop, colorScheme: 'dark', rules: ['color-contrast', 'link-in-text-block'] },
  phone: { viewport: { width: 360, height: 740 } },
  zoomed: { viewport: { width: 640, height: 400 }, rules: ['scrollable-region-focusable'] },
};

// Checks the open page in one view, and returns what axe found.
async function violationsIn(page, title, name, { viewport, colorScheme = 'light', rules }) {
  await page.setViewportSize(viewport);
  await page.emulateMedia({ colorScheme });
  // In grey, states are told apart by mark and word.
  for (const state of await page.locator('.state').allInnerTexts()) assert.match(state, /^\S\s+\w+/, title);
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} ${title} is too wide`);
  if (name === 'phone') {
    const scrolling = await page.locator('.wide:not(.matrix)').evaluateAll(lists => lists.filter(it => it.scrollWidth > it.clientWidth).length);
    assert.equal(scrolling, 0, `${title} has a list that scrolls sideways on a phone`);
  }
  if (viewport === desktop) {
    const tall = await page.locator('.wide:not(.matrix) tbody tr:not(:has(dl))').evaluateAll(rows => rows.filter(it => it.offsetHeight > 60).map(it => it.innerText));
    assert.deepEqual(tall, [], `${title} has rows of more than two lines`);
    const scrolling = await page.locator('.wide:has(tbody .actions)').evaluateAll(lists => lists.filter(it => it.scrollWidth > it.clientWidth).length);
    assert.equal(scrolling, 0, `${title} has buttons that cover a column`);
  }
  const violations = await page.evaluate(async runOnly => {
    const options = { runOnly, resultTypes: ['violations'] };
    return (await globalThis.axe.run({ exclude: ['#types > :nth-child(n+5)'] }, options)).violations;
  }, rules);
  if (pictures) await page.screenshot({ path: `${pictures}/${title}.${name}.png` });
  return violations.map(v => `${name} ${title}: ${v.id}: ${v.nodes.map(n => n.html + ' ' + n.failureSummary).join('\n')}`);
}

// Every page in every view: no complaint of the browser or of axe, nothing wider than the screen, small.
async function looksRight(paths, views, token) {
  const page = await visitor({}, token);
  const complaints = [];
  page.on('pageerror', error => complaints.push(String(error)));
  page.on('console', line => line.type() === 'error' && !line.text().includes('404') && complaints.push(line.text()));
  for (const [title, path] of Object.entries(paths)) {
    const answer = await page.goto(base + path);
    const size = (await answer.body()).length;
    if (title === 'api') await page.locator('.curl').waitFor();
    // The forecast has a link for each of 1,440 minutes, and does not refresh itself.
    assert(size < (title === 'forecast' ? 140_000 : 40_000), `${title}: ${size} bytes`);
    // The policy of the pages lets no script in but theirs; the debugger's own way is not held to it.
    await page.evaluate(axe);
    for (const [name, view] of Object.entries(views)) complaints.push(...await violationsIn(page, title, name, view));
  }
  if (complaints.length) {
    console.error(complaints);
    process.exitCode = 1;
  }
  await page.context().close();
}

// What people come for, counted from the page that a link in an alert leads to.
async function isDoneIn(most, what, start, { way, page }, act) {
  let clicks = 0;
  const click = async (role, name, place = 0) => {
    clicks += 1;
    const target = page.locator('main').getByRole(role, { name, exact: true }).nth(place);
    await Promise.all([page.waitForEvent('load'), way === 'by keyboard' ? tabTo(page, target) : target.click()]);
  };
  await page.goto(base + start);
  await act(page, click);
  assert(clicks <= most, `${what}: ${clicks} clicks, not ${most}`);
  console.log(`${what}: ${clicks} clicks, ${way}`);
}

async function tabTo(page, target) {
  // A locator would search the page again after every key.
  const element = await target.elementHandle();
  for (let presses = 0; !await element.evaluate(it => it === document.activeElement); presses++) {
    assert(presses < 300, 'the keyboard does not get there');
    await page.keyboard.press('Tab');
  }
  await page.keyboard.press('Enter');
}

const says = (page, text) => page.locator('main').filter({ hasText: text }).waitFor();
const press = (page, name) => Promise.all([page.waitForEvent('load'), page.getByRole('button', { name, exact: true }).click()]);

async function inspect(page, title) {
  const viewport = page.viewportSize();
  await page.evaluate(axe);
  for (const name of ['phone', 'dark', 'light']) assert.deepEqual(await violationsIn(page, title, name, views[name]), []);
  await page.setViewportSize(viewport);
}

await addHost({ base, browser, says, press, inspect });
await people({ base, says, press, inspect });

for (const way of ['by mouse', 'without scripts', 'by keyboard']) {
  const how = { way, page: await visitor({ javaScriptEnabled: way !== 'without scripts' }) };
  await isDoneIn(1, 'who paused a queue', '/queues', how, async (page, click) => {
    await click('link', 'billing');
    await says(page, /Paused by .*admin.*the books are audited/);
  });
  await isDoneIn(4, 'run a dead letter again', '/', how, async (page, click) => {
    await click('link', 'Review');
    await click('link', 'Replay');
    await click('button', 'Replay');
    await says(page, 'This is the new execution');
  });
  await isDoneIn(4, 'replay all that failed alike', '/', how, async (page, click) => {
    await click('link', 'Review');
    await click('link', 'Replay all');
    await click('button', 'Preview');
    await says(page, 'starting with');
    await click('button', 'Replay dead letters');
    // They fail again, so it stops after its canaries.
    const operation = new URL(page.url()).pathname;
    for (let tries = 0; (await api('/v1' + operation)).state === 'running'; tries++) {
      assert(tries < 900, 'the replay goes on');
      await page.waitForTimeout(100);
    }
    await page.reload();
    await says(page, '10 of 10 attempted');
    await says(page, 'Paused by');
    punctual('operation', 'abort', operation.split('/').pop());
  });
  await isDoneIn(2, 'why an execution waits', '/t/default/executions?state=ready&queue=reports', how, async (page, click) => {
    await click('link', 'reports.rebuild');
    await says(page, 'o worker has asked for work');
  });
  await isDoneIn(3, 'pause a schedule, and say why', '/t/default/schedules/crm.pull', how, async (page, click) => {
    await click('link', 'Pause');
    await page.getByLabel('Reason').fill('the CRM moves');
    await click('button', 'Pause');
    await says(page, 'the CRM moves');
    await page.getByRole('link', { name: 'Resume' }).first().click();
    await press(page, 'Resume');
  });
  await isDoneIn(2, 'find a schedule by part of its name', '/', how, async page => {
    await page.getByRole('searchbox').fill('close');
    await page.keyboard.press('Enter');
    await page.waitForURL(/contains=close/);
    await says(page, 'billing.close');
  });
  await isDoneIn(4, 'bring an earlier definition back', '/t/default/schedules/billing.close', how, async (page, click) => {
    await click('link', 'earlier versions');
    await click('link', 'Restore', -1);
    await click('button', 'Preview');
    await says(page, 'does not exist');
    await click('button', 'Save');
    await says(page, 'The earlier version was restored');
  });
  await how.page.context().close();
}

// Ten tabs at once are all answered, and a tab that stays open shows what is new.
const context = (await visitor()).context();
const tabs = await Promise.all(Array.from({ length: 10 }, () => context.newPage()));
await Promise.all(tabs.map(tab => tab.goto(base + '/')));
const count = async () => tabs[0].locator('#upcoming time').first().getAttribute('datetime');
await tabs[0].bringToFront();
const before = await count();
await tabs[0].waitForFunction(old => document.querySelector('#upcoming time').getAttribute('datetime') !== old, before, { timeout: 60_000 });
console.log('ten tabs answer, and refresh themselves');

const [one, two] = tabs;
await Promise.all(tabs.slice(2).map(tab => tab.close()));
const triggered = async () => (await api('/v1/tenants/default/executions?schedule=reports.weekly')).items.length;
const trigger = base + '/do/triggerSchedule?tenant=default&schedule=reports.weekly';
await one.goto(trigger);
await Promise.all([one.waitForEvent('load'), one.getByRole('button').last().dblclick()]);
assert.equal(await triggered(), 1);
console.log('a double click acts once');

// Relative times stay current between refreshes.
await one.goto(base + pages.executions);
const shownAge = await one.evaluate(() => {
  const age = document.querySelector('.age');
  age.previousElementSibling.dateTime = new Date(Date.now() - 5.5 * 3_600_000).toJSON();
  globalThis.ages();
  return age.textContent;
});
assert.equal(shownAge, '5 h ago');

const foreign = createServer((_, answer) => answer.setHeader('content-type', 'text/html').end(`<form method=post action="${trigger}"><button>Win</button>`));
await new Promise(done => foreign.listen(0, '127.0.0.1', done));
await one.goto(`http://127.0.0.1:${foreign.address().port}`);
const [refusal] = await Promise.all([one.waitForResponse(trigger), press(one, 'Win')]);
assert.deepEqual([refusal.status(), await triggered()], [403, 1]);
foreign.close();
console.log('a form from another port is refused');

async function edit(page, label, text) {
  await page.locator('summary', { hasText: 'Advanced' }).click();
  await page.getByLabel(label, { exact: true }).fill(text);
  await press(page, 'Preview');
}
await Promise.all([one.goto(base + pages.edit), two.goto(base + pages.edit)]);
await edit(one, 'Description', 'Closes the books of the day.');
await press(one, 'Save');
await edit(two, 'Description', 'Something else');
await says(two, 'Current value: Closes the books of the day.');
await two.goto(node(3) + pages.schedule);
assert.match(await two.locator('main').innerText(), /Closes the books of the day/);
console.log("of two editors the second sees the first one's change, and node 3 shows at once what node 1 was told");

for (const url of ['https://hooks.example.com/billing', '']) {
  await one.goto(base + pages.edit);
  await edit(one, 'Notification URL', url);
  await press(one, 'Save');
  const { notify } = await api('/v1/tenants/default/schedules/billing.close');
  assert.deepEqual([notify?.on, notify?.http?.url], url ? [['failed'], url] : [undefined, undefined]);
}
console.log('one field says whom to tell');

await one.goto(base + '/docs#pauseCluster');
await one.getByLabel('Token to send').fill(process.env.PUNCTUAL_TOKEN);
const question = one.waitForEvent('dialog').then(dialog => dialog.dismiss());
await Promise.all([question, one.getByRole('button', { name: 'Send' }).click()]);
assert.equal((await api('/v1/cluster')).paused, null);
await two.goto(base + '/docs#submitExecution');
assert.match(execFileSync('sh', ['-c', await two.locator('.curl').innerText()], { encoding: 'utf8', stdio: 'pipe' }), /"state":"ready"/);
console.log('the API page asks before it writes, and its curl line works');

const viewer = await visitor({}, punctual('token', 'create', 'vera', '--role', 'viewer', '--for-tenant', 'default'));
await says(viewer, 'dead letters in weather');
await Promise.all([one.goto(base + pages.execution), viewer.goto(base + pages.execution)]);
const refreshed = page => page.evaluate(async () => (await fetch(location.href)).text());
assert.match(await refreshed(one), /\bcity\b/);
for (const html of [await viewer.content(), await refreshed(viewer)]) assert.doesNotMatch(html, /\bcity\b|href="\/do\//);
assert.equal(await viewer.evaluate(async url => (await fetch(url, { method: 'POST' })).status, trigger), 403);
console.log('a viewer gets no buttons and no payloads, also not from a page that was just drawn for somebody else');
await Promise.all([context.close(), viewer.context().close()]);

Object.assign(pages, await plansAndDrift({ base, headers, api, punctual, visitor, says, press }));
Object.assign(pages, await tenants({ punctual, visitor, says, press, pictures }));

const token = punctual('token', 'create', 'on-call', '--role', 'operator', '--role', 'producer', '--for-tenant', 'billing', '--payloads');
await dailyWork({ base, visitor, says, press, token });
const teamPages = await chainsAndBatches({ base, headers, punctual, visitor, says, press, token });
Object.assign(teamPages, await onCall({ base, api, punctual, visitor, says, press, token }));
await scheduleForm({ base, headers, api, visitor, says, press, inspect, token });
await commands({ base, headers, api, visitor, says, press, pictures });
const incident = await startIncident({ api, punctual, nodes, node, visitor, says, press, token });
pages.running = incident.path;

await looksRight(pages, views);
await looksRight(teamPages, { dark: views.dark, phone: views.phone });
await looksRight({
  overview: '/', schedules: '/schedules', schedule: '/t/billing/schedules/invoice-customer-42', executions: '/executions', running: incident.path,
  'dead-letters': '/dead-letters', queues: '/queues', channels: '/channels', workers: '/workers', forecast: '/forecast', audit: '/audit', ...teamPages,
}, { team: views.light }, token);
console.log(`${Object.keys(pages).length} pages, light, dark, on a phone and at 200 %, were looked at`);
await longText({ base, headers, punctual, visitor, inspect });

// The leader dies, and then its successor: the page that is open on the third node says so, and recovers by itself.
const watching = await visitor();
await watching.goto('about:blank');
const leader = await incident.finish();
const other = (await (await fetch(`${node(leader % 3 + 1)}/v1/cluster`, { headers })).json()).leader;
await watching.goto(node([1, 2, 3].find(number => number !== leader && number !== other)));
nodes('stop', String(other), '--signal', 'KILL');
await says(watching, 'The cluster has no leader');
nodes('start', String(other));
await watching.getByText('The cluster has no leader').waitFor({ state: 'detached' });
await says(watching, `Node ${leader} is not responding`);
console.log('without a leader pages answer, say so, and recover');
await browser.close();
