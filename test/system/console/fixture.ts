/** Drives the console in Chromium. All tests of a file share one browser. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import test, { type ExecutionContext } from 'ava';
import type { AxeResults } from 'axe-core';
import type { Browser, BrowserContextOptions, Locator, Page } from 'playwright-core';
import { CHROMIUM, launchBrowser } from '../../../harness/browser.js';
import { freePorts } from '../../../harness/free_ports.js';
import type { TestProvider } from '../../../harness/oidc_provider.js';
import { ServeCluster, type ServeClusterOptions } from '../../../harness/serve_cluster.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

/** Longer than any test. */
export const HOUR_MS = 3_600_000;
/** The options of a tab in the dark scheme at the width of a phone. */
export const PHONE = { colorScheme: 'dark', viewport: { width: 360, height: 740 } } as const;

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Records each confirmation, because a slow test could miss the few seconds for which it is shown. */
const RECORD_TOASTS = `window.toasts = new Set();
  new MutationObserver(() => toasts.add(document.querySelector('.toast')?.textContent))
    .observe(document, { subtree: true, childList: true, characterData: true });`;

let browser: Promise<Browser> | undefined;
test.after.always(async () => (await browser)?.close());

/** Declares a serial test, which is skipped with its reason where Chromium is missing. */
export function browserTest(title: string, run: (t: ExecutionContext) => Promise<void>): void {
  if (CHROMIUM === undefined) test.serial.skip(`${title} (chromium is not on PATH)`, run);
  else test.serial(title, run);
}

/** Returns a function that calls a path below `/v1/`, and that rejects unless the call succeeds. */
export function apiAt(url: string, secret?: string) {
  const headers = { 'content-type': 'application/json', ...(secret && { authorization: `Bearer ${secret}` }) };
  return async (method: string, path: string, body?: object) => {
    const response = await fetch(`${url}/v1/${path}`, { method, headers, body: body ? JSON.stringify(body) : null });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path} failed: ${text}`);
    return JSON.parse(text || 'null');
  };
}

/** Starts `phxqueue serve` for one test. */
export async function serve(t: ExecutionContext, options?: ServeClusterOptions): Promise<ServeCluster> {
  const cluster = await ServeCluster.start(options);
  t.teardown(() => cluster.close());
  return cluster;
}

/** Starts a receiver of pushes that accepts every request, and resolves to its URL. */
export async function startReceiver(t: ExecutionContext): Promise<string> {
  const server = createServer((_, response) => response.end());
  const [port] = await freePorts(1);
  await once(server.listen(port, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${port}/hook`;
}

/** One node for all tests of a file. Its `url` is set once the tests run. */
export function sharedNode(options: ServeClusterOptions = {}) {
  let cluster: ServeCluster | undefined;
  test.before(async () => {
    if (CHROMIUM !== undefined) cluster = await ServeCluster.start(options);
  });
  test.after.always(() => cluster?.close());
  const url = (): string => cluster?.url ?? '';
  const api: ReturnType<typeof apiAt> = (...args) => apiAt(url(), options.env?.['PHXQUEUE_ADMIN_KEY'])(...args);

  /** Creates a queue whose leases outlast a test, and sends messages to it. Resolves to their ids. */
  async function fill(queue: string, messages: object[], settings: object = {}): Promise<string[]> {
    await api('PUT', `queues/${queue}`, { lease_ms: HOUR_MS, ...settings });
    const { results } = await api('POST', `queues/${queue}/messages`, { messages });
    return results.map(({ id }: { id: string }) => id);
  }

  /** Receives all ready messages of a group, and settles them as `action` with `fields`. Resolves to the messages. */
  async function handle(queue: string, action: 'ack' | 'nack', fields: object = {}, group = 'default') {
    const { messages } = await api('POST', `queues/${queue}/receive`, {
      group,
      max: 100,
      wait_ms: 60_000,
      worker: 'w',
    });
    const receipts = messages.map(({ receipt }: { receipt: string }) => receipt);
    await api('POST', `queues/${queue}/${action}`, { receipts, ...fields });
    return messages;
  }
  return { url, api, fill, handle };
}

/** A browser tab with the console. */
export class Tab {
  readonly page: Page;
  /** The errors and warnings in the browser's console, and the requests to other origins. */
  readonly problems: string[] = [];
  readonly #url: string;

  private constructor(page: Page, url: string) {
    this.page = page;
    this.#url = url;
    page.setDefaultTimeout(TEST_TIMEOUT_MS);
    page.on('console', (line) => ['error', 'warning'].includes(line.type()) && this.problems.push(line.text()));
    page.on('pageerror', (error) => this.problems.push(String(error)));
    page.on('request', (request) => request.url().startsWith(`${url}/`) || this.problems.push(request.url()));
  }

  /** Opens the view at `path`. */
  static async open(t: ExecutionContext, url: string, path = '', options: BrowserContextOptions = {}): Promise<Tab> {
    browser ??= launchBrowser();
    const tab = new Tab(await (await browser).newPage(options), url);
    t.teardown(() => tab.page.close());
    await tab.page.addInitScript(RECORD_TOASTS);
    await tab.visit(path);
    return tab;
  }

  async visit(path: string): Promise<void> {
    await this.page.goto(`${this.#url}/#/${path}`);
  }

  /** Waits until a text is visible. */
  sees(text: string | RegExp): Promise<void> {
    return this.page.getByText(text).first().waitFor();
  }

  /** Waits until the console has confirmed an action with this text. */
  confirms(text: string): Promise<void> {
    return until(`the console confirms: ${text}`, () => this.page.evaluate(`toasts.has(${JSON.stringify(text)})`), 100);
  }

  /** The rows of a table, without its heading. */
  rows(table: string): Locator {
    return this.page.getByRole('table', { name: table, exact: true }).locator('tbody tr');
  }

  /** The first row of a table that has a text. */
  row(table: string, text: string | RegExp): Locator {
    return this.rows(table).filter({ hasText: text }).first();
  }

  /** The card with a title. */
  card(title: string): Locator {
    return this.page.getByRole('region', { name: title, exact: true });
  }

  /** Waits until the view of a message shows this status for a group. */
  seesStatus(label: string, group = 'default'): Promise<void> {
    return this.card(`Group ${group}`).getByRole('heading').getByText(label, { exact: true }).waitFor();
  }

  press(name: string, within: Locator | Page = this.page): Promise<void> {
    return within.getByRole('button', { name, exact: true }).click();
  }

  follow(name: string | RegExp): Promise<void> {
    return this.page.getByRole('link', { name, exact: true }).click();
  }

  /** Fills in the open dialog by the labels of its fields, and presses a button of it. */
  async submit(verb: string, fields: Readonly<Record<string, string>> = {}): Promise<void> {
    const dialog = this.page.getByRole('dialog');
    for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).first().fill(value);
    await this.press(verb, dialog);
  }

  /** Resolves to the secret that the dialog shows, and closes the dialog. */
  async takeSecret(): Promise<string> {
    await this.sees('Store the secret now.');
    const secret = await this.page.getByRole('dialog').locator('code').textContent();
    await this.press('Done');
    return secret ?? '';
  }

  async signIn(secret: string): Promise<void> {
    await this.page.getByLabel('API key').fill(secret);
    await this.press('Sign in');
  }

  /** Signs a person in at a provider, whose pages are not counted as problems. */
  async signInAs(provider: TestProvider, name: string): Promise<void> {
    await provider.signIn(this.page, name);
    const others = this.problems.filter((problem) => !problem.startsWith(`${provider.issuer}/`));
    this.problems.splice(0, this.problems.length, ...others);
  }

  /** The texts of all buttons. */
  buttons(): Promise<string[]> {
    return this.page.getByRole('button').allInnerTexts();
  }

  /** Returns the serious and critical findings of axe-core, and a finding if the page is wider than its window. */
  async audit(): Promise<string[]> {
    if (!(await this.page.evaluate('"axe" in window'))) await this.page.evaluate(AXE);
    const { violations }: AxeResults = await this.page.evaluate('axe.run({ resultTypes: ["violations"] })');
    const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical');
    const findings = serious.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
    if (await this.page.evaluate('document.documentElement.scrollWidth > innerWidth')) findings.push('too wide');
    return findings;
  }
}
