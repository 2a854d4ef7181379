// What a user does on the page of the template `jobs`.
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';
import { shell } from '../shell.ts';

export function launchBrowser(): Promise<Browser> {
  return chromium.launch({ executablePath: shell('command -v chromium').trim() });
}

/** Submits a file with the page's form, and returns the row that its job will have. */
export async function upload(page: Page, name: string, text: string = name.repeat(100)): Promise<Locator> {
  await page.locator('.upload').waitFor({ state: 'hidden' });
  await page.setInputFiles('#file', { name, mimeType: 'text/plain', buffer: Buffer.from(text) });
  await page.getByRole('button', { name: 'Compress' }).click();
  return rowOf(page, name);
}

export function rowOf(page: Page, name: string): Locator {
  return page.locator('li', { has: page.getByRole('heading', { name, exact: true }) });
}

/** Waits for the row's result, and returns it uncompressed. */
export async function download(row: Locator): Promise<string> {
  const button = row.getByRole('button', { name: 'Download' });
  const [saved] = await Promise.all([row.page().waitForEvent('download'), button.click()]);
  return gunzipSync(readFileSync(await saved.path())).toString();
}
