// Adds a host to a cluster from `punctual init` by pasting the console's command, and follows it to its schedules.
import assert from 'node:assert/strict';
import { execSync, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { userInfo } from 'node:os';

export async function addHost({ base, browser, says, press, inspect }) {
  const port = Number(new URL(base).port) + 5;
  const home = machine => `${process.env.CLUSTER_DIR}-${machine}`;
  const env = machine => ({ PATH: process.env.PATH, HOME: home(machine), PUNCTUAL_HOME: home(machine), BIN: process.env.PUNCTUAL_BIN });
  const run = (machine, line) => execSync(`punctual() { "$BIN" "$@"; }; ${line}`, { env: env(machine), encoding: 'utf8', stdio: 'pipe' }).trim();
  const started = [];
  // Without the package, `init` and `join` print the command to run.
  const start = (machine, line) => started.push(spawn(`exec ${run(machine, line)}`, { shell: true, env: env(machine), stdio: 'ignore' }));
  try {
    start('server', `punctual init --address 127.0.0.1 --port ${port} --peer-port ${port + 1}`);
    run('server', `punctual --timeout 60s schedule put backup --cron '0 2 1 1 *' --host db1 --user ${userInfo().username} --command false`);
    const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
    const follow = name => page.getByRole('link', { name, exact: true }).click();
    await page.goto(`https://127.0.0.1:${port}`);
    await page.getByLabel('Token').fill(readFileSync(`${home('server')}/admin-token`, 'utf8').trim());
    await press(page, 'Sign in');
    await follow('Hosts');
    await follow('Add a host');
    await page.getByLabel('Host name').fill('db1');
    await press(page, 'Create invitation');
    await says(page, 'schedule backup');
    await inspect(page, 'new-host');
    await page.getByLabel('Accept existing jobs').check();
    await press(page, 'Create invitation');
    await inspect(page, 'invitation');
    const join = (await page.locator('main pre').innerText()).replace('sudo ', '');
    run('db1', join);
    assert.match(run('server', 'punctual host list'), /db1.*joined/);
    await follow('Back to the hosts');
    await says(page, /joined.*start its worker.*Retire/s);
    start('db1', join);
    assert.throws(() => run('server', 'punctual schedule trigger backup --follow'));

    await page.reload();
    await says(page, new RegExp(`db1.*online.*${run('db1', 'punctual --version').split(' ')[1]}.*backup`, 's'));
    await page.locator('[data-label="Last failure"] a').waitFor();
    await inspect(page, 'invited-host');
    await follow('db1');
    await says(page, 'false on db1');
    await page.context().close();
  } finally {
    for (const child of started) child.kill('SIGKILL');
  }
  console.log("a host joins with the console's command, and shows its version and its work");
}
