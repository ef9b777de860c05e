// Fills in a schedule's rule with the controls on a phone, and checks that saving an untouched form changes nothing.
import assert from 'node:assert/strict';

export async function scheduleForm({ base, headers, api, visitor, says, press, inspect, token }) {
  const page = await visitor({ timezoneId: 'Europe/Berlin', viewport: { width: 390, height: 800 } }, token);
  const field = label => page.getByLabel(label, { exact: true });
  const previews = text => page.locator('#preview', { hasText: text }).waitFor();
  const path = '/v1/tenants/billing/schedules/picked';
  const definition = async () => ({ ...await api(path), status: 0, revision: 0, generation: 0 });

  await page.goto(`${base}/do/createSchedule?tenant=billing`);
  await previews('At 02:00 (Europe/Berlin)');
  await field('Interval').check();
  await field('Every').fill('often');
  await previews('whole number');
  await field('Cron').check();
  await field('Cron expression').fill('0 4 1 1 *');
  await previews('-01-01 04:00:00');
  await field('Days of the week').check();
  await field('Time').fill('09:30');
  for (const day of ['Tue', 'Wed', 'Thu']) await field(day).uncheck();
  await previews('At 09:30, on Monday and Friday');
  await page.evaluate(() => scrollTo(0, 0));
  await page.locator('.actions[data-rule*="Monday and Friday"]').waitFor();
  assert(!await field('Cron expression').isVisible());
  await field('Name').fill('picked');
  await field('Shell command').fill('true');
  await press(page, 'Save');
  await says(page, 'Not saved yet');
  await inspect(page, 'new-schedule');
  await press(page, 'Save');
  await says(page, 'Created.');
  const { cron, time_zone } = (await definition()).rule;
  assert.deepEqual([cron, time_zone], ['30 9 * * MON,FRI', 'Europe/Berlin']);

  for (const [mode, settings] of [
    ['Every day', { rule: { cron: '@daily' }, schedule_group: 'reports' }],
    ['Days of the week', { rule: { cron: '0 7 * * 1-5', time_zone: 'US/Eastern', jitter: '1m' } }],
    ['Interval', { rule: { every: '36h' } }],
    ['Cron', { rule: { cron: '0 0 12 ? 1 2', dialect: 'quartz' } }],
    ['Other', { rule: { at: '2040-10-28T01:30:00.250Z', time_zone: 'Europe/Berlin' } }],
    ['Other', { rule: { iso8601: 'R5/2099-01-31T09:00:00Z/P1M' } }],
  ]) {
    const body = JSON.stringify({ ...settings, notify: { channels: ['night', 'gone'] } });
    assert((await fetch(base + path, { method: 'PUT', headers, body })).ok, body);
    const before = await definition();
    await page.goto(`${base}/do/patchSchedule?tenant=billing&schedule=picked`);
    assert(await field(mode).isChecked(), mode);
    await field('Queue').fill('picked');
    await press(page, 'Save');
    assert.deepEqual(await definition(), { ...before, queue: 'picked' });
  }

  await page.goto(`${base}/t/billing/schedules/picked`);
  await page.getByRole('button', { name: 'UTC' }).click();
  await says(page, 'days, Europe/Berlin');
  // In Berlin, the first time is skipped and the second is repeated.
  for (const [typed, until] of [['2040-03-25 02:30', '2040-03-25T01:30'], ['2040-10-28 02:30', '2040-10-28T00:30'], ['2040-10-28T02:30:00+01:00', '2040-10-28T01:30']]) {
    await page.goto(`${base}/do/pauseSchedule?tenant=billing&schedule=picked`);
    for (const text of ['2040-02-30 09:00', typed]) {
      await field('Pause until (Local)').fill(text);
      await press(page, 'Pause');
      await says(page, text === typed ? 'Paused.' : 'enter a date and time');
    }
    assert.equal((await api(path)).status.paused.until, `${until}:00.000Z`);
    await fetch(`${base}${path}:resume`, { method: 'POST', headers });
  }
  await page.goto(`${base}/do/backfillSchedule?tenant=billing&schedule=picked`);
  await field('From (Local)').fill('2025-10-26T02:30:00+01:00');
  await field('To (Local)').fill('2025-10-27');
  await press(page, 'Preview');
  assert.equal(await field('From (Local)').inputValue(), '2025-10-26 02:30:00');
  const range = await page.locator('form.fields').evaluate(form => ['/from', '/to'].map(name => new FormData(form).get(name)));
  assert.deepEqual(range, ['2025-10-26 01:30:00', '2025-10-26 23:00:00']);
  await fetch(base + path, { method: 'DELETE', headers });
  await page.context().close();
  console.log('a rule is chosen with controls and previewed while typing, and an edit keeps every kind of rule');
}
