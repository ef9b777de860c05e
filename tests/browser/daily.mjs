// Daily work with a team's token: counts and their lists, a one-off job, a selection of rows, and the menu on a phone.
import assert from 'node:assert/strict';

export async function dailyWork({ base, visitor, says, press, token }) {
  const page = await visitor({ viewport: { width: 360, height: 740 } }, token);
  await page.getByRole('button', { name: 'Menu' }).click();
  await page.getByRole('link', { name: 'Executions', exact: true }).click();
  await page.getByRole('link', { name: 'New execution' }).click();
  for (const [label, text] of [['Kind', 'refund'], ['Queue', 'invoices'], ['Payload', '{"cents": 1200}'], ['Labels', 'customer=42']]) {
    await page.getByLabel(label, { exact: true }).fill(text);
  }
  await press(page, 'New execution');
  await says(page, '"cents": 1200');

  await page.goto(base);
  const tiles = await page.locator('.tiles a').evaluateAll(links => links.map(link => [link.href, Number(link.textContent)]));
  assert.deepEqual(tiles.map(([, count]) => count), [1, 2, 0]);
  for (const [address, count] of tiles) {
    await page.goto(address);
    assert.equal(await page.locator('tbody tr').count(), count, address);
  }

  await page.goto(`${base}/executions?label=customer%3D42`);
  assert(await page.getByRole('button', { name: 'Cancel' }).isDisabled());
  await page.getByLabel('Select all').check();
  await page.getByLabel('Select charge-42').uncheck();
  await press(page, 'Cancel');
  await press(page, 'Cancel 1 execution');
  await page.getByRole('link', { name: 'Back to the list' }).click();
  await page.locator('tbody .state', { hasText: 'cancelled' }).waitFor();
  assert.deepEqual(await page.locator('tbody .state').allInnerTexts(), ['● ready', '⊘ cancelled']);
  await page.context().close();
  console.log("on a phone, a team submits a job and cancels a selection, and the overview's counts match their lists");
}
