// Checks the manual's site, whose directory is the argument. Run it with scripts/checks/site.
import assert from 'node:assert/strict';
import { readFileSync, statSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { chromium } from 'playwright-core';

const home = pathToFileURL(`${process.argv[2]}/index.html`).href;
const phone = { width: 375, height: 667 };
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });

function resolves(link) {
  const url = new URL(link);
  if (url.protocol !== 'file:') return true;
  if (!statSync(url, { throwIfNoEntry: false })?.isFile()) return false;
  return !url.hash || readFileSync(url, 'utf8').includes(`id="${decodeURIComponent(url.hash.slice(1))}"`);
}

let chapters;
for (const [viewport, words, expected] of [
  [{ width: 1280, height: 800 }, 'daylight saving', 'reference/schedules'],
  [phone, 'hooks', 'guides/tasks'],
]) {
  const page = await browser.newPage({ viewport });
  page.setDefaultTimeout(90_000);
  await page.goto(home);
  chapters = await page.locator('.chapter a[href$=".html"]').evaluateAll(links => links.map(link => link.href));
  await page.getByRole('button', { name: 'Toggle Searchbar' }).click();
  await page.getByRole('searchbox').pressSequentially(words);
  await page.locator(`#mdbook-searchresults a[href*="${expected}"]`).first().click();
  await page.locator('main mark').first().waitFor();
  await page.close();
}
assert(chapters.length > 60, `the menu has only ${chapters.length} pages`);

// Links and layout need no scripts, and pages load much faster without them.
const page = await browser.newPage({ viewport: phone, javaScriptEnabled: false });
const faults = [];
for (const chapter of chapters) {
  await page.goto(chapter, { timeout: 90_000 });
  const { links, isTooWide } = await page.evaluate(() => {
    const main = document.querySelector('main');
    return {
      links: [...main.querySelectorAll('a[href]:not(.header), img')].map(element => element.href ?? element.src),
      isTooWide: main.scrollWidth > main.clientWidth,
    };
  });
  if (isTooWide) faults.push(`${chapter} is too wide for a phone`);
  faults.push(...links.filter(link => !resolves(link)).map(link => `${chapter} links to the missing ${link}`));
}
await browser.close();
assert.deepEqual(faults, []);
console.log(`search works, and ${chapters.length} pages fit a phone and have no broken link`);
