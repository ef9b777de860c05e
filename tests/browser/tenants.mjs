// Several tenants, for check.mjs: a tenant-bound token, the tenant switch, filters and form errors.
import assert from 'node:assert/strict';

// Returns the pages that are worth looking at afterwards.
export async function tenants({ punctual, visitor, says, press, pictures }) {
  const billing = (...words) => punctual(...words, '--tenant', 'billing');
  punctual('tenant', 'put', 'billing');
  billing('schedule', 'put', 'invoice-customer-42', '--cron', '@monthly', '--queue', 'invoices', '--label', 'customer=42');
  billing('execution', 'submit', '--id', 'charge-42', '--kind', 'charge', '--queue', 'invoices', '--label', 'customer=42');
  const follow = (page, name) => Promise.all([page.waitForEvent('load'), page.getByRole('link', { name, exact: true }).first().click()]);

  const token = punctual('token', 'create', 'team', '--role', 'operator', '--role', 'producer', '--for-tenant', 'billing', '--payloads');
  const team = await visitor({ javaScriptEnabled: false }, token);
  await team.locator('nav summary').click();
  for (const [name, text] of [['Dead letters', 'No dead letters'], ['Executions', 'charge-42'], ['Schedules', 'invoice-customer-42']]) {
    await follow(team, name);
    await says(team, text);
    assert.match(team.url(), /\/t\/billing\//);
  }
  await follow(team, 'New schedule');
  await team.getByLabel('Job for my workers').check();
  await team.getByLabel('Cron', { exact: true }).check();
  for (const [label, text] of [['Cron expression', '61 * * * *'], ['Name', 'Not a name'], ['Payload', '{']]) {
    await team.getByLabel(label, { exact: true }).fill(text);
  }
  await press(team, 'Preview');
  assert.equal(await team.locator('.wrong').count(), 3);
  if (pictures) await team.screenshot({ path: `${pictures}/form-errors.png`, fullPage: true });

  const admin = await visitor({ javaScriptEnabled: false });
  await admin.getByRole('searchbox').fill('customer=42');
  await admin.keyboard.press('Enter');
  await says(admin, 'charge-42');
  await admin.getByLabel('Due since').fill('24h');
  await press(admin, 'Filter');
  await admin.locator('header summary').click();
  if (pictures) await admin.screenshot({ path: `${pictures}/tenant-switch.png` });
  await follow(admin, 'billing');
  assert.match(admin.url(), /\/t\/billing\/executions\?due_from=24h&label=customer%3D42$/);
  await says(admin, 'charge-42');
  await Promise.all([team, admin].map(page => page.context().close()));
  console.log('a tenant-bound token opens in its tenant, and filters survive a switch of tenant');
  return { 'all-schedules': '/schedules', 'all-executions': '/executions', 'all-dead-letters': '/dead-letters' };
}
