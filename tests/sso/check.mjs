// Single sign-on as people and machines use it, and with every response that must be rejected. Run it with scripts/checks/sso.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { readFileSync, readdirSync, renameSync, statSync } from 'node:fs';
import { chromium } from 'playwright-core';
import { admin, balancer, base, dir, file, kubernetes, node, provider, punctual, request, start, startNodes, until } from './cluster.mjs';
import { encode, newKey, signed } from './provider.mjs';

await start();
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
const now = () => Math.floor(Date.now() / 1000);

async function check(name, body) {
  const started = now();
  await body();
  await Promise.all(browser.contexts().map(context => context.close()));
  console.log(`ok: ${name} (${now() - started} s)`);
}

async function newPage() {
  const context = await browser.newContext();
  context.setDefaultTimeout(90_000);
  return context.newPage();
}

const click = (page, role, name) => Promise.all([page.waitForEvent('load'), page.getByRole(role, { name, exact: true }).first().click()]);
const says = async (page, pattern) => assert.match(await page.locator('body').innerText(), pattern);
const session = async page => (await page.context().cookies()).find(cookie => cookie.value.startsWith('punctual_'))?.value;

async function logIn(page, account) {
  await page.getByLabel('Account').fill(account);
  await click(page, 'button', 'Log in');
  return page;
}

async function signIn(account, path = '/') {
  const page = await newPage();
  await page.goto(base + path);
  await click(page, 'link', 'Continue with single sign-on');
  return logIn(page, account);
}

async function isRejected(page, pattern) {
  assert.match(await page.getByRole('alert').innerText(), pattern);
  assert.equal(await session(page), undefined);
}

// Signs in at the provider, and stops before the callback reaches a node.
async function heldCallback(account) {
  balancer.hold = true;
  const page = await signIn(account);
  balancer.hold = false;
  return { page, url: new URL(balancer.callbacks.at(-1)) };
}

async function cliLogin(account) {
  const login = punctual('login', '--no-browser');
  let printed = '';
  login.child.stderr.on('data', text => { printed += text; });
  await until('login prints its address', () => printed.includes('S256') || login.child.exitCode !== null);
  const address = printed.match(/http\S+S256/)?.[0] ?? assert.fail(printed);
  const port = new URL(address).searchParams.get('state').split('.')[1];
  assert.equal((await fetch(`http://127.0.0.1:${port}/callback?state=other&code=other`)).status, 400);
  const page = await newPage();
  await page.goto(address);
  await logIn(page, account);
  return login;
}

const savedFile = () => `${dir}/home/punctual/logins/${readdirSync(`${dir}/home/punctual/logins`)[0]}`;
const savedToken = () => JSON.parse(readFileSync(savedFile())).secret;
const ciJwt = (claims = {}, key = provider.key) =>
  signed({ iss: provider.url, aud: 'scheduler', sub: 'repo:acme/app:ref:refs/heads/main', exp: now() + 900, ...claims }, key);
const podJwt = (namespace = 'jobs', account = 'w') => signed(
  { iss: kubernetes.issuer, aud: ['scheduler'], sub: `system:serviceaccount:${namespace}:${account}`, 'kubernetes.io': { namespace }, exp: now() + 900 }, kubernetes.key);
const exchange = jwt => request(null, 'POST', '/v1/sso:exchange', { jwt });

// Tokens that must be rejected, made from the claims of a good one.
const stranger = newKey();
const forgeries = [
  [/expired/, claims => signed({ ...claims, exp: now() - 120 }, provider.key)],
  [/not valid yet/, claims => signed({ ...claims, nbf: now() + 3600 }, provider.key)],
  [/audience is not/, claims => signed({ ...claims, aud: 'another-app' }, provider.key)],
  [/issuer is not/, claims => signed({ ...claims, iss: `${provider.url}/other` }, provider.key)],
  [/not signed/, claims => `${encode({ alg: 'none' })}.${encode(claims)}.`],
  [/matches no current key/, claims => signed(claims, { ...stranger, kid: provider.key.kid })],
  [/not signed/, claims => {
    const message = `${encode({ alg: 'HS256', kid: provider.key.kid })}.${encode(claims)}`;
    return `${message}.${createHmac('sha256', provider.key.publicKey.export({ type: 'spki', format: 'pem' })).update(message).digest('base64url')}`;
  }],
];

await check('nodes start while the provider is down, and the sign-in page says so', async () => {
  const page = await newPage();
  await page.goto(base);
  await click(page, 'link', 'Continue with single sign-on');
  await isRejected(page, /cannot reach/);
  await provider.start();
});

await check('two people sign in, and only the other one can approve a plan', async () => {
  const policy = { kind: 'Policy', name: 'review', spec: { scope: { classes: ['prod'] }, rules: { approvers: { count: 1, group: ['*@example.com'] } } } };
  const { plan_hash: policyHash } = (await admin('POST', '/v1/plans', { collection: 'platform', manifests: [policy] })).body;
  assert.equal((await admin('POST', `/v1/plans/${policyHash}:apply`, { plan_hash: policyHash })).status, 200);

  assert.match((await cliLogin('ada')).output, /signed in to \S+ as ada@example.com until/);
  const manifests = [{ kind: 'Schedule', name: 'default/report', class: 'prod', spec: { rule: { cron: '0 3 * * *' } } }];
  const plan = (await request(savedToken(), 'POST', '/v1/plans', { collection: 'reports', manifests })).body;
  assert.equal(plan.status, 'awaiting_approval', JSON.stringify(plan));
  const path = `/plans/${plan.plan_id}`;

  const ada = await signIn('ada', path);
  assert.equal(ada.url(), base + path);
  assert.notEqual(await session(ada), savedToken());
  assert.equal(await ada.getByRole('link', { name: 'Approve', exact: true }).count(), 0);
  const own = await request(await session(ada), 'POST', `/v1${path}:approve`, { plan_hash: plan.plan_hash });
  assert.equal(own.body.code, 'approval_self');

  const bob = await signIn('bob', path);
  await click(bob, 'link', 'Approve');
  await bob.getByLabel('Reason').fill('looks right');
  await click(bob, 'button', 'Approve');
  await says(bob, /by ada@example.com[^]*by bob@example.com: looks right/);
  assert.equal((await request(savedToken(), 'POST', `/v1${path}:apply`, { plan_hash: plan.plan_hash })).body.status, 'succeeded');
  const records = (await admin('GET', '/v1/audit?object=plan')).body.items.map(({ action, actor }) => `${action} ${actor}`);
  assert(records.includes('plan.approve bob@example.com') && records.includes('plan.create ada@example.com'), records.join());

  const secret = await session(bob);
  await click(bob, 'button', 'Sign out');
  assert.equal((await request(secret, 'GET', '/v1/tokens:self')).status, 401);
});

await check('the CLI keeps its token private, for one server, until logout', async () => {
  const secret = savedToken();
  assert.equal(statSync(savedFile()).mode & 0o077, 0);
  assert.match((await punctual('schedule', 'list')).output, /report/);
  assert.match((await punctual('schedule', 'list', '--server', node(1))).output, /401 unauthenticated/);
  assert.match((await punctual('logout')).output, /signed out/);
  assert.equal((await request(secret, 'GET', '/v1/tokens:self')).status, 401);
  assert.match((await punctual('schedule', 'list')).output, /401 unauthenticated/);
  const denied = await cliLogin('dee');
  assert(denied.code !== 0 && /no group that has access/.test(denied.output), denied.output);
});

await check('groups decide roles and tenants, and no mapping means no access', async () => {
  const { roles, tenants, collections } = (await request(await session(await signIn('cy')), 'GET', '/v1/tokens:self')).body;
  assert.deepEqual({ roles, tenants, collections }, { roles: ['producer'], tenants: ['billing'], collections: ['billing'] });
  await isRejected(await signIn('dee'), /dee@example.com is in no group that has access/);
  await isRejected(await signIn('nobody'), /no <b>such<\/b> account/);
});

await check('a callback works once, only in its own browser and with its own state', async () => {
  const [ada, bob] = [await heldCallback('ada'), await heldCallback('bob')];
  const state = ada.url.searchParams.get('state');
  await bob.page.goto(ada.url.href);
  await isRejected(bob.page, /another browser/);
  await bob.page.goto(ada.url.href.replace(state, bob.url.searchParams.get('state')));
  await isRejected(bob.page, /rejected the code/);

  const { page, url } = await heldCallback('ada');
  await page.goto(url.href.replace(url.searchParams.get('state'), `${url.searchParams.get('state')}x`));
  await isRejected(page, /another browser/);
  await page.goto(url.href);
  assert(await session(page));
  const { code, code_verifier } = provider.redeemed;
  const replayed = await request(null, 'POST', '/v1/sso:redeem', { code, code_verifier });
  assert.deepEqual([replayed.status, /already used/.test(replayed.body.detail)], [401, true]);
  await page.goto(url.href);
  await says(page, /already finished/);
});

await check('a bad ID token signs nobody in', async () => {
  const page = await signIn('ada');
  await click(page, 'button', 'Sign out');
  const more = [
    [/nonce/, claims => signed({ ...claims, nonce: 'another' }, provider.key)],
    [/nonce/, claims => signed({ ...claims, nonce: undefined }, provider.key)],
    [/another client/, claims => signed({ ...claims, aud: ['punctual', 'another-app'], azp: 'another-app' }, provider.key)],
    [/another person/, claims => signed({ ...claims, sub: 'bob' }, provider.key)],
  ];
  for (const [pattern, alter] of [...forgeries, ...more]) {
    provider.alter = alter;
    await click(page, 'link', 'Continue with single sign-on');
    await isRejected(page, pattern);
  }
  provider.alter = null;

  // The same browser is still logged in at the provider, which sends it straight back.
  for (const to of [`${provider.url}/`, `//127.0.0.1:${provider.port}/`, `/\\127.0.0.1:${provider.port}/`, `/\t/127.0.0.1:${provider.port}/`]) {
    await page.goto(`${base}/sign-in/sso?to=${encodeURIComponent(to)}`);
    assert.equal(page.url(), `${base}/`, `an open redirect to ${to}`);
  }
  const relayed = await fetch(`${node(1)}/sign-in/callback?code=c&state=s.8250@localhost:${provider.port}`, { redirect: 'manual' });
  assert.equal(relayed.headers.get('location'), null);
});

await check('machines exchange a JWT that a rule accepts, and no other', async () => {
  assert.match((await punctual('login', '--jwt-file', file('ci.jwt', `${ciJwt()}\n`))).output, /as ci:repo:acme\/app:ref:refs\/heads\/main until/);
  assert.equal((await punctual('execution', 'submit', '--kind', 'build')).code, 0);
  assert.deepEqual((await exchange(podJwt())).body.token.roles, ['worker']);
  for (const jwt of [ciJwt({ sub: 'repo:acme/app-fork:ref:refs/heads/main' }), podJwt('other')]) assert.equal((await exchange(jwt)).status, 403);
  const claims = JSON.parse(Buffer.from(ciJwt().split('.')[1], 'base64url'));
  for (const [pattern, forge] of forgeries) {
    const { status, body } = await exchange(forge(claims));
    assert(status === 401 && pattern.test(body.detail), `${pattern}: ${JSON.stringify(body)}`);
  }
  const dry = await request(null, 'POST', '/v1/sso:exchange?dry_run=true', { jwt: ciJwt({ sub: 'repo:acme/app:dry' }) });
  assert.deepEqual([dry.status, dry.body.secret], [200, '']);
  assert(!(await admin('GET', '/v1/tokens')).body.items.some(({ token }) => token.includes('dry')));
});

await check('a new signing key works at once, and the withdrawn one stops working', async () => {
  const old = provider.key;
  provider.rotate();
  assert(await session(await signIn('ada')));
  assert.equal((await exchange(ciJwt())).status, 201);
  assert.equal((await exchange(ciJwt({}, old))).status, 401);
});

await check('sessions keep working while the provider is down, until an admin revokes them', async () => {
  const page = await signIn('ada');
  provider.stop();
  await page.goto(`${base}/t/default/schedules`);
  await says(page, /report/);
  assert.equal((await punctual('schedule', 'trigger', 'report')).code, 0);
  assert.equal((await exchange(ciJwt())).status, 201);
  assert.equal((await admin('DELETE', '/v1/tokens/ada%40example.com')).status, 204);
  await page.reload();
  await says(page, /Continue with single sign-on/);
  await provider.start();
});

await check('a session expires, and a worker renews its own', async () => {
  await startNodes({ PUNCTUAL_OIDC_SESSION: '3s', PUNCTUAL_OIDC_MACHINE_SESSION: '4s' });
  const jwtFile = file('pod.jwt', podJwt('jobs', 'first'));
  const worker = punctual('worker', '--jwt-file', jwtFile, '--queue', 'default', '--', 'true');
  try {
    assert.equal((await cliLogin('ada')).code, 0);
    const secret = savedToken();
    await until('the session expires', async () => (await request(secret, 'GET', '/v1/tokens:self')).status === 401);
    await until('the CLI says so', async () => /has expired; run punctual login/.test((await punctual('status')).output));
    const sessions = async account => (await admin('GET', '/v1/tokens')).body.items.filter(({ parent }) => parent?.endsWith(`:jobs:${account}`));
    const hasSignedIn = account => async () => (await admin('GET', `/v1/audit?id=k8s:system:serviceaccount:jobs:${account}`)).body.items.length > 0;
    await until('the worker has a token', hasSignedIn('first'));
    // As the kubelet replaces it.
    renameSync(file('next.jwt', podJwt('jobs', 'second')), jwtFile);
    await until('its first token expires', async () => (await sessions('first')).length === 0);
    const { execution_id } = (await admin('POST', '/v1/tenants/default/executions', { kind: 'later' })).body;
    await until('the worker runs a job', async () => (await admin('GET', `/v1/tenants/default/executions/${execution_id}`)).body.state === 'succeeded');
    await until('it has used the new JWT', hasSignedIn('second'));
  } finally {
    worker.child.kill('SIGKILL');
  }
});

await check('with combine_groups, each group applies in its own tenants', async () => {
  await startNodes({ PUNCTUAL_OIDC_COMBINE_GROUPS: 'true' });
  await admin('PUT', '/v1/tenants/billing', {});
  const page = await signIn('cy');
  await cliLogin('cy');
  assert.match((await punctual('token', 'show')).output, /producer \| viewer\s+tenants:?\s+billing \| all/);
  for (const [tenant, isOwn] of [['billing', true], ['default', false]]) {
    await admin('PUT', `/v1/tenants/${tenant}/schedules/of-${tenant}`, { rule: { cron: '@yearly' } });
    await page.goto(`${base}/schedules?tenant=`);
    await click(page, 'link', `of-${tenant}`);
    assert.equal(await page.getByRole('link', { name: 'Pause', exact: true }).count(), Number(isOwn));
    const paused = await punctual('schedule', 'pause', `of-${tenant}`, '--tenant', tenant);
    assert.equal(paused.code === 0, isOwn, paused.output);
  }
  await page.goto(`${base}/cluster`);
  await says(page, /leader/i);
});

await browser.close();
process.exit(0);
