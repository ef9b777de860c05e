// From a person's link to a nightly command with an alert, and the admins' page of people and tokens. The browser trusts
// one test authority, as it would trust Let's Encrypt, and ignores no certificate errors.
import assert from 'node:assert/strict';
import { execSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { userInfo } from 'node:os';
import { chromium } from 'playwright-core';

const NAME = 'console.jobs.test';
const DAY = 86_400;

export async function people({ base, says, press, inspect }) {
  const port = Number(new URL(base).port) + 7;
  const origin = `https://${NAME}:${port}`;
  const home = machine => `${process.env.CLUSTER_DIR}-people-${machine}`;
  const env = machine => ({ PATH: process.env.PATH, HOME: home(machine), PUNCTUAL_HOME: home(machine), BIN: process.env.PUNCTUAL_BIN });
  const run = (machine, line) => {
    mkdirSync(home(machine), { recursive: true });
    return execSync(`punctual() { "$BIN" "$@"; }; ${line}`, { cwd: home(machine), env: env(machine), encoding: 'utf8', stdio: 'pipe' }).trim();
  };
  const started = [];
  const start = (machine, line) => started.push(spawn(`exec ${line} >>log 2>&1`, { shell: true, cwd: home(machine), env: env(machine), stdio: 'ignore' }));

  const newKey = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes';
  run('browser', `openssl req -x509 ${newKey} -subj /CN=Test -days 30 -keyout ca.key -out ca.pem &&
    openssl req -x509 -CA ca.pem -CAkey ca.key ${newKey} -subj /CN=${NAME} -days 30 -keyout key.pem -out certificate.pem \\
      -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:${NAME} &&
    mkdir -p .pki/nssdb && certutil -d sql:.pki/nssdb -N --empty-password && certutil -d sql:.pki/nssdb -A -t C,, -n test -i ca.pem`);
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, env: env('browser'), args: [`--host-resolver-rules=MAP ${NAME} 127.0.0.1`] });

  const alerts = [];
  const chat = createServer(async (request, response) => {
    alerts.push(`${request.url} ${(await request.toArray()).join('')}`);
    response.end();
    chat.emit('alert');
  });
  await once(chat.listen(0, '127.0.0.1'), 'listening');

  const links = [];
  // Opens a link in a new browser. No request but the first may have the secret in its address or its headers.
  async function open(link, options = {}) {
    links.push(link);
    const page = await (await browser.newContext(options)).newPage();
    page.context().setDefaultTimeout(90_000);
    const requests = [];
    page.on('request', request => request.url() !== link && requests.push(request));
    await page.goto(link);
    page.checkRequests = async () => {
      for (const request of requests) assert.doesNotMatch(request.url() + JSON.stringify(await request.allHeaders()), /punctual_invitation/);
    };
    return page;
  }
  const follow = (page, name) => page.locator('main').getByRole('link', { name, exact: true }).first().click();
  const field = (page, label) => page.getByLabel(label, { exact: true });
  const row = (page, name) => page.locator('#rows tr').filter({ has: page.getByRole('link', { name, exact: true }) });
  const secret = page => page.locator('pre.secret').innerText();
  async function goTo(page, name) {
    const menu = page.getByRole('button', { name: 'Menu' });
    if (await menu.isVisible()) await menu.click();
    await page.getByRole('navigation').getByRole('link', { name, exact: true }).click();
  }

  async function fromLinkToAlert(name, link, options) {
    const check = (page, title) => options.javaScriptEnabled === false || inspect(page, title);
    await (await open(link)).context().close();
    const page = await open(link, { timezoneId: 'Europe/Berlin', ...options });
    await says(page, new RegExp(`Sign in as ${name}.*operator`, 's'));
    await check(page, 'link');
    await press(page, 'Sign in');
    await page.checkRequests();
    const sessions = (await page.context().cookies()).filter(it => it.value.startsWith('punctual_'));
    const ends = sessions.map(it => Math.round((it.expires - Date.now() / 1000) / DAY));
    assert.equal(Math.max(...ends), 30);

    await goTo(page, 'Channels');
    await follow(page, 'New channel');
    await field(page, 'Name').fill(`chat-${name}`);
    await field(page, 'Type').selectOption('webhook');
    await field(page, 'URL').fill(`http://127.0.0.1:${chat.address().port}/${name}`);
    await check(page, 'first-channel');
    await press(page, 'Save and test');
    await says(page, 'delivered');

    await goTo(page, 'Schedules');
    await follow(page, 'New schedule');
    await field(page, 'Name').fill(`backup-${name}`);
    await field(page, 'Shell command').fill('echo the disk is full; exit 3');
    await field(page, 'Host').selectOption('db1');
    await field(page, 'User').fill(userInfo().username);
    await field(page, 'Every day').check();
    await field(page, 'Time').fill('02:00');
    if (options.javaScriptEnabled === false) await field(page, 'Time zone').selectOption('Europe/Berlin');
    await field(page, `chat-${name}`).check();
    await check(page, 'first-schedule');
    await press(page, 'Save');
    await says(page, /02:00.*Europe\/Berlin/s);
    const { rule } = JSON.parse(run('server', `punctual schedule get backup-${name} -o json`));
    assert.deepEqual([rule.cron, rule.time_zone], ['0 2 * * *', 'Europe/Berlin']);

    await follow(page, 'Run now');
    await press(page, 'Run now');
    const signal = AbortSignal.timeout(90_000);
    while (!alerts.some(it => it.startsWith(`/${name} `) && it.includes(`backup-${name}`))) await once(chat, 'alert', { signal });
    return page;
  }

  try {
    const serve = run('server', `punctual init --address 127.0.0.1 --port ${port} --peer-port ${port + 1}`);
    appendFileSync(`${home('server')}/punctual.toml`, `private_networks = true
[console_tls]
certificate_file = "${home('browser')}/certificate.pem"
key_file = "${home('browser')}/key.pem"
`);
    const node = `env PUNCTUAL_CONSOLE_URL=${origin} PUNCTUAL_LOG_LEVEL=debug ${serve}`;
    start('server', node);
    start('db1', run('db1', `punctual join ${run('server', 'punctual --timeout 60s invite host db1')}`));
    const invite = words => run('server', `punctual invite person ${words} --payloads`);

    const admin = await open(invite('alice --role admin'));
    await assert.rejects((await admin.context().newPage()).goto(`https://127.0.0.1:${port}`), /ERR_CERT_AUTHORITY_INVALID/);
    await press(admin, 'Sign in');
    await goTo(admin, 'People');
    await follow(admin, 'Invite a person');
    await field(admin, 'Name').fill('admin');
    await press(admin, 'Create link');
    await says(admin, 'never replaces');
    await inspect(admin, 'invite-person');
    await field(admin, 'Name').fill('ada');
    await press(admin, 'Create link');
    await inspect(admin, 'person-link');
    const link = await secret(admin);
    assert(link.startsWith(`${origin}/`), link);

    const ada = await fromLinkToAlert('ada', link, { viewport: { width: 1280, height: 800 } });
    const phone = { viewport: { width: 360, height: 740 } };
    const bob = await fromLinkToAlert('bob', invite('bob --role operator'), phone);
    await fromLinkToAlert('cy', invite('cy --role operator'), { ...phone, javaScriptEnabled: false });
    console.log('on a desktop, on a phone and without scripts, a link leads to a nightly command with an alert');

    const late = await open(link);
    await says(late, 'already been used');
    await inspect(late, 'used-link');
    for (const path of ['/people', '/people/invite', '/people/revoke?token=bob']) assert.equal((await ada.goto(origin + path)).status(), 403);
    const forNode = await open(`${origin}/sign-in/${run('server', 'punctual invite node')}`);
    await says(forNode, "not a person's");
    // A link works with the punctuation around it, in the address bar and in the sign-in form.
    const forEve = invite('eve --role viewer');
    const pasting = await open(`${forEve}">!`);
    await says(pasting, 'Sign in as eve');
    await pasting.goto(`${origin}/sign-in`);
    await field(pasting, 'Token').fill(`Your link: <${forEve}>.`);
    await press(pasting, 'Sign in');
    await says(pasting, 'Sign in as eve');
    await press(pasting, 'Sign in');
    await pasting.getByRole('button', { name: 'Sign out' }).waitFor();
    // A browser that has lost its cookies does not use the link up.
    const forgetful = await open(invite('dee --role viewer'));
    await forgetful.context().clearCookies();
    await press(forgetful, 'Sign in');
    await says(forgetful, 'the link was not used');
    await press(forgetful, 'Sign in');
    await forgetful.getByRole('button', { name: 'Sign out' }).waitFor();

    started[0].kill('SIGKILL');
    await once(started[0], 'exit');
    start('server', node);
    run('server', 'punctual --timeout 60s queue list');
    // The session survives, and the used link leads to the console, also once the seed's cookie has ended.
    for (const hasSeed of [true, false]) {
      if (!hasSeed) await ada.context().clearCookies({ name: /-link$/ });
      await ada.goto(link);
      await ada.getByRole('button', { name: 'Sign out' }).waitFor();
    }

    await admin.goto(`${origin}/people/create`);
    await field(admin, 'Name').fill('billing');
    await admin.getByLabel('producer').check();
    await field(admin, 'Queues').fill('billing-*, mail');
    await field(admin, 'Expires').selectOption('90d');
    await press(admin, 'Create token');
    const first = await secret(admin);
    await follow(admin, 'Back to people and tokens');
    assert.match(await row(admin, 'billing').innerText(), /producer.*queues billing-\*, mail; no payloads.*alice.*never.*\d{4}-/s);
    await says(admin, /Open invitations.*node/s);
    await inspect(admin, 'people');
    await row(admin, 'billing').getByRole('link', { name: 'Rotate' }).click();
    await field(admin, 'The old secret stays valid').selectOption('0s');
    await inspect(admin, 'rotate');
    await press(admin, 'Rotate');
    run('server', `PUNCTUAL_TOKEN=${await secret(admin)} punctual token show`);
    assert.throws(() => run('server', `PUNCTUAL_TOKEN=${first} punctual token show`));

    await admin.goto(`${origin}/people`);
    await row(admin, 'bob').getByRole('link', { name: 'Rotate' }).click();
    await press(admin, 'Rotate');
    await bob.reload();
    await says(bob, 'Ask an admin for a link');
    await bob.goto(await secret(admin));
    await press(bob, 'Sign in');
    await admin.goto(`${origin}/people`);
    await follow(admin, 'bob');
    assert.equal(await admin.locator('#rows tbody tr').count(), 1);
    await inspect(admin, 'sessions');
    await admin.goBack();
    await row(admin, 'ada').getByRole('link', { name: 'Revoke' }).click();
    await inspect(admin, 'revoke');
    await press(admin, 'Revoke');
    await says(admin, 'Revoked.');
    await ada.reload();
    await says(ada, 'Ask an admin for a link');

    const logs = readFileSync(`${home('server')}/log`, 'utf8') + run('server', 'punctual audit list -o json');
    assert.match(logs, /redeemInvitation/);
    for (const text of links.map(it => it.split('punctual_invitation_')[1])) {
      assert(!logs.includes(text) && !logs.includes(JSON.parse(Buffer.from(text, 'base64url'))[2]), 'a log has the secret');
    }
  } finally {
    for (const child of started) child.kill('SIGKILL');
    chat.close();
    await browser.close();
  }
  console.log('an admin creates, rotates and revokes people and tokens, and no log has a link');
}
