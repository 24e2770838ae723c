// Regenerates docs/console.png: runs three nodes with two minutes of traffic, and photographs the console's overview.
// Usage, after `npm run build`: node scripts/site/console_screenshot.mjs
import { statSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { launchBrowser } from '../../dist/harness/browser.js';
import { ServeCluster } from '../../dist/harness/serve_cluster.js';

const OUTPUT = fileURLToPath(new URL('../../docs/console.png', import.meta.url));
const OUTPUT_BYTES_MAX = 200_000;
/** The traffic runs this long before the picture is taken, and continues until it has been taken. */
const WARM_UP_MS = 115_000;
const TRAFFIC_S_MAX = 600;
/** The messages per second that each queue gets on average, and that its workers can handle. */
const QUEUES = [
  { name: 'emails', sends: 40, handles: 90 },
  { name: 'ledger-entries', sends: 120, handles: 260 },
  { name: 'payments', sends: 160, handles: 185 },
  { name: 'payouts', sends: 2, handles: 0 },
  { name: 'refunds', sends: 12, handles: 40, delay_ms: 20_000 },
  { name: 'webhooks', sends: 70, handles: 80, fails_every_s: 20 },
];

const browser = await launchBrowser();
const cluster = await ServeCluster.start({ nodes: 3 });
let is_done = false;
try {
  const traffic = Promise.all(QUEUES.map(runQueue));
  await Promise.race([traffic, delay(WARM_UP_MS)]);
  const page = await browser.newPage({ viewport: { width: 1240, height: 900 }, deviceScaleFactor: 1.4 });
  await page.goto(cluster.url);
  await page.getByText('Healthy').waitFor();
  await page.getByRole('link', { name: 'webhooks' }).waitFor();
  await page.screenshot({ path: OUTPUT, fullPage: true });
  is_done = true;
  await traffic;
} finally {
  await Promise.all([browser.close(), cluster.close()]);
}
const { size } = statSync(OUTPUT);
console.log(`docs/console.png has ${size} bytes`);
if (size > OUTPUT_BYTES_MAX) throw new Error(`the screenshot must not exceed ${OUTPUT_BYTES_MAX} bytes`);

/** Once a second, sends a batch whose size follows a wave, and settles what was received a second earlier. */
async function runQueue({ name, sends, handles, delay_ms = 0, fails_every_s }) {
  await call('PUT', name, { delay_ms });
  const began_ms = performance.now();
  let receipts = [];
  for (let second = 1; second <= TRAFFIC_S_MAX && !is_done; second += 1) {
    const length = Math.ceil(sends * (1 + 0.45 * Math.sin(second / 11) + 0.15 * Math.sin(second / 4)));
    await call('POST', `${name}/messages`, { messages: Array.from({ length }, () => ({ body: '{}' })) });
    if (second % fails_every_s === 0)
      await call('POST', `${name}/nack`, { receipts: receipts.splice(0, 1), dead: true });
    if (receipts.length > 0) await call('POST', `${name}/ack`, { receipts });
    if (handles > 0) {
      const { messages } = await call('POST', `${name}/receive`, { max: handles });
      receipts = messages.map(({ receipt }) => receipt);
    }
    await delay(Math.max(0, began_ms + 1_000 * second - performance.now()));
  }
}

async function call(method, path, body) {
  const init = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  const response = await fetch(`${cluster.url}/v1/queues/${path}`, init);
  if (!response.ok) throw new Error(`${method} ${path} failed: ${await response.text()}`);
  return response.json();
}
