// Fills the lists with long names, reasons and scopes. Rows must keep to two lines, and similar names must stay distinguishable.
import assert from 'node:assert/strict';

const host = 'db-primary-01.eu-central-1.prod.example.com';
const reason = 'The payment provider is migrating its database tonight, and has asked us to send nothing until they confirm that it is done.';
const names = ['customer-invoices-monthly', 'customer-invoices-monthly-with-corrections-and-credit-notes'].flatMap(it => [`${it}-eu`, `${it}-us`]);

// The part of a link's text that its cell does not cut off.
function visibleText(link) {
  const cell = link.closest('.fit').getBoundingClientRect();
  const range = document.createRange();
  return [...link.textContent].filter((_, place) => {
    range.setStart(link.firstChild, place);
    range.setEnd(link.firstChild, place + 1);
    const letter = range.getBoundingClientRect();
    return letter.top + letter.height / 2 < cell.bottom && letter.right <= cell.right + 1;
  }).join('');
}

export async function longText({ base, headers, punctual, visitor, inspect }) {
  const claim = { worker_id: `${host}-20569-d0430765`, wait_ms: 0, labels: { host } };
  assert((await fetch(`${base}/v1/queues/cron-${host}/leases:claim`, { method: 'POST', headers, body: JSON.stringify(claim) })).ok);
  for (const name of names) {
    punctual('schedule', 'put', name, '--every', '5h', '--host', host, '--command', 'true');
    punctual('schedule', 'trigger', name);
  }
  punctual('schedule', 'pause', names[0], '--reason', `${reason} ${reason}`);
  punctual('token', 'create', 'billing-exports-for-the-data-warehouse', '--role', 'producer', '--role', 'viewer', '--for-tenant', 'default',
    ...names.flatMap(it => ['--for-queue', it]));

  const page = await visitor({ viewport: { width: 1280, height: 800 } });
  for (const list of ['schedules', 'executions']) {
    await page.goto(`${base}/t/default/${list}?contains=customer-invoices`);
    await inspect(page, `long-${list}`);
    const shown = await Promise.all((await page.locator('td:first-child > .fit > a').all()).map(link => link.evaluate(visibleText)));
    assert.deepEqual(shown.map(it => it.match(/-(eu|us)\b/)?.[1]).sort(), ['eu', 'eu', 'us', 'us'], shown.join());
  }
  for (const list of ['hosts', 'workers', 'queues', 'people', 'audit']) {
    await page.goto(`${base}/${list}`);
    await inspect(page, `long-${list}`);
  }
  const cell = page.locator('.fit', { hasText: reason });
  await cell.hover();
  assert.equal(await cell.getAttribute('title'), `${reason} ${reason}`);
  await page.context().close();
  console.log('long names and reasons keep to two lines, and the pointer shows the rest');
}
