// Plans and drift, for check.mjs: a plan is approved and applied, and drift is repaired and accepted, without scripts.
import assert from 'node:assert/strict';

// Returns the pages that are worth looking at afterwards.
export async function plansAndDrift({ base, headers, api, punctual, visitor, says, press }) {
  async function post(path, body) {
    const answer = await fetch(`${base}/v1/${path}`, { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: JSON.stringify(body) });
    assert(answer.ok, await answer.clone().text());
    return answer.json();
  }
  // A provider in memory. It works until a schedule is in that state.
  const jobs = {}, queue = 'queues/sys.provider.pg-main', worker_id = 'pg-1';
  async function workUntil(schedule, sync) {
    for (let tries = 0; (await api(`/v1/resources/Schedule%2Fdefault%2F${schedule}/health`)).sync !== sync; tries++) {
      assert(tries < 300, `${schedule} does not become ${sync}`);
      for (const { execution_id, attempt, fencing_token, kind, payload } of (await post(`${queue}/leases:claim`, { worker_id, wait_ms: 300 })).leases) {
        const held = { worker_id, lease: { execution_id, attempt, fencing_token } };
        const report = sent => post(`${queue}/steps:report`, { ...held, sent, ...jobs[payload.name] ? { job: jobs[payload.name] } : { absent: true } });
        const { send } = await (kind === 'sys.scan' ? post(`${queue}/scans:report`, { ...held, jobs: Object.values(jobs) }) : report());
        if (!send) continue;
        const { name, spec, enabled, owner, fence } = send;
        jobs[name] = { name, spec, enabled, owner, fence };
        await report({ outcome: 'applied' });
      }
    }
  }
  async function edit(name, sync) {
    await workUntil(name, 'in_sync');
    jobs[name].spec = { cron: '*/5 * * * *', sql: "select '<b>'" };
    punctual('resource', 'reconcile', `Schedule/default/${name}`);
    await workUntil(name, sync);
  }
  const buttons = page => page.locator('.actions a').allInnerTexts();
  async function act(page, name, confirmation = name) {
    await Promise.all([page.waitForEvent('load'), page.getByRole('link', { name, exact: true }).click()]);
    await page.getByLabel('Reason').fill('agreed with finance');
    await press(page, confirmation);
  }

  const { plan_hash } = await post('plans', { collection: 'platform', manifests: [
    { kind: 'Provider', name: 'pg-main', spec: { type: 'pg_cron', settle: '200ms' } },
    { kind: 'Policy', name: 'prod', spec: { scope: { classes: ['prod'] }, rules: { approvers: { count: 1 } } } }] });
  await post(`plans/${plan_hash}:apply`, { plan_hash });
  const job = (name, drift) => ({ kind: 'Schedule', name: `default/${name}`, provider: 'pg-main', external_name: name, class: 'prod', drift, spec: { cron: '10 2 * * *', sql: `call ${name}()` } });
  const plan = await post('plans', { collection: 'books', manifests: [job('invoices'), job('refunds'), job('taxes', 'quarantine')] });

  const author = await visitor(), ada = await visitor({ javaScriptEnabled: false }, punctual('token', 'create', 'ada', '--role', 'operator', '--role', 'producer'));
  await Promise.all([author, ada].map(page => page.goto(`${base}/plans/${plan.plan_id}`)));
  assert.deepEqual([await buttons(author), await buttons(ada)], [['Reject'], ['Approve', 'Reject']]);
  await says(author, 'call invoices()');
  assert.doesNotMatch(await ada.content(), /call invoices/);
  // Only a token that can read the SQL may approve it.
  const bob = await visitor({ javaScriptEnabled: false }, punctual('token', 'create', 'bob', '--role', 'operator', '--payloads'));
  await bob.goto(`${base}/plans/${plan.plan_id}`);
  await act(bob, 'Approve');
  await says(bob, 'by bob: agreed with finance');
  await act(bob, 'Apply');
  await says(bob, 'pending');

  for (const name of ['invoices', 'refunds']) await edit(name, 'drifted');
  await edit('taxes', 'quarantined');
  await ada.goto(base + '/drift');
  assert.match(await ada.locator('tbody tr').first().innerText(), /taxes/);
  await ada.getByRole('link', { name: 'refunds' }).click();
  await says(ada, 'cannot read payloads');
  await act(ada, 'Repair', 'Confirm');
  // The policy holds the repair until a second person approves it.
  await workUntil('refunds', 'drifted');
  punctual('resource', 'approve', 'Schedule/default/refunds');
  await workUntil('refunds', 'in_sync');
  assert.equal(jobs.refunds.spec.cron, '10 2 * * *');

  const resource = '/drift/Schedule/default/invoices';
  await author.goto(base + resource);
  await says(author, "select '<b>'");
  await act(author, 'Accept');
  await says(author, /someone else must approve it[^]*call invoices[^]*select '<b>'/);
  const pages = { plans: '/plans', plan: new URL(author.url()).pathname, drift: '/drift', resource };
  await Promise.all([author, ada, bob].map(page => page.context().close()));
  console.log('a plan is approved by another person and applied; drift is repaired, or accepted by a plan');
  return pages;
}
