// An incident with a team's token: follow a job's log through a leader kill, see the job fail, get the email, find the job by
// its label, and retry it.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { smtpServer } from './smtp.mjs';

const path = '/t/billing/executions/export-77';

// Starts the job, which prints a few lines and waits. Returns the path of its page and the rest of the test.
export async function startIncident({ api, punctual, nodes, node, visitor, says, press, token }) {
  const billing = (...words) => punctual(...words, '--tenant', 'billing');
  const mail = await smtpServer();
  billing('channel', 'put', 'ops', '--type', 'email', '--url', mail.url, '--from', 'punctual@example.com', '--to', 'ops@example.com');
  punctual('tenant', 'notify', 'billing', '--channel', 'ops');

  const files = `${process.env.CLUSTER_DIR}/export-job`;
  mkdirSync(files);
  const tell = name => writeFileSync(`${files}/${name}`, '');
  const env = { ...process.env, PUNCTUAL_SERVER: [1, 2, 3].map(node).join() };
  const worker = spawn(process.env.PUNCTUAL_BIN, ['worker', '--queue', 'exports', '--lease', '5m', '--', 'tests/browser/export-job', files], { env, stdio: 'ignore' });
  worker.unref();
  process.on('exit', () => worker.kill('SIGKILL'));
  billing('execution', 'submit', '--id', 'export-77', '--kind', 'export', '--queue', 'exports', '--label', 'customer=77', '--max-attempts', '1');

  // Returns the number of the node that it killed, which stays down.
  async function finish() {
    const leader = (await api('/v1/cluster')).leader;
    const page = await visitor({}, token);
    await page.goto(node(leader % 3 + 1) + path);
    const log = page.locator('#log');
    await log.locator('.bold.fg2', { hasText: 'connected' }).waitFor();
    await log.filter({ hasText: /<img src=x> \S* ?unreadable row\s0{3000}/ }).waitFor();
    assert.equal(await log.locator('img').count(), 0);
    assert(await log.evaluate(it => it.scrollWidth <= it.clientWidth), 'a long line wraps');

    const rows = async () => Array.from((await log.textContent()).matchAll(/^row (\d+)$/gm), match => Number(match[1]));
    await log.locator('.fg3', { hasText: 'waiting' }).waitFor();
    tell('print');
    await says(page, 'row 3');
    assert.match(await log.textContent(), /0\nrow 1\n/, 'a carriage return redraws a line that is already shown');
    nodes('stop', String(leader), '--signal', 'KILL');
    await says(page, `row ${(await rows()).length + 10}`);
    tell('fail');
    await log.locator('.fg1', { hasText: 'disk full' }).waitFor();
    const printed = Number((await log.textContent()).match(/rows: (\d+)/)[1]);
    assert.deepEqual(await rows(), Array.from({ length: printed }, (_, index) => index + 1));
    await page.locator('#head', { hasText: 'failed' }).waitFor();
    await page.locator('#error', { hasText: 'disk full' }).waitFor();
    const download = await page.getByRole('link', { name: 'Download' }).evaluate(async link => (await fetch(link.href)).text());
    assert(download.includes(`\u001b[1;32mconnected`) && download.includes(`row ${printed}\n`), download);

    const email = () => mail.messages.find(text => /^Subject: .*export failed/m.test(text));
    for (let tries = 0; !email(); tries++) {
      assert(tries < 900, 'no email arrived');
      await page.waitForTimeout(100);
    }
    assert.match(email(), /^To: ops@example.com$/m);
    assert.match(decodedBody(email()), /disk full/);

    await page.getByRole('searchbox').fill('customer=77');
    await page.keyboard.press('Enter');
    await page.getByLabel('Select export-77').check();
    assert.equal(await page.locator('tbody tr').count(), 1);
    tell('fixed');
    await press(page, 'Retry');
    await press(page, 'Retry 1 execution');
    await says(page, 'Replayed as');
    await page.locator('tbody a').last().click();
    await log.filter({ hasText: 'export complete' }).waitFor();
    await page.getByRole('link', { name: 'Run again' }).click();
    await press(page, 'Run again');
    await says(page, 'This is the new execution');
    await log.filter({ hasText: 'export complete' }).waitFor();
    await page.context().close();
    console.log(`a log of ${printed} rows is whole after a leader kill; the job fails, sends an email, is found and is retried`);
    return leader;
  }
  return { path, finish };
}

function decodedBody(message) {
  const body = message.slice(message.indexOf('\n\n'));
  return /^Content-Transfer-Encoding: base64$/im.test(message) ? Buffer.from(body, 'base64').toString() : body.replaceAll('=\n', '');
}
