/** Every form of the console shows a wrong value at its field, in Chromium on a laptop and on a phone. */
import { ADMIN } from '../../../gateway/auth/fixture.js';
import { until } from '../../../support/waiting.js';
import { browserTest, HOUR_MS, PHONE, sharedNode, startReceiver, Tab } from '../fixture.js';

const LAPTOP = { viewport: { width: 1366, height: 650 } };
const LONG = 'x'.repeat(5_000);

const { url, api, fill, handle } = sharedNode({
  args: ['--require-keys', '--push-allow', '127.0.0.1/32'],
  env: { PHXQUEUE_ADMIN_KEY: ADMIN },
});

/** The name of an input, a wrong value, and the error. `BROWSER` stands for the browser's own message. */
type Case = readonly [name: string, value: string, error: RegExp];
const BROWSER = /^the browser refuses it$/;

/** The view, the button that opens the form, valid values for the inputs that need one, and the cases. */
type Form = readonly [view: string, button: string, valid: Readonly<Record<string, string>>, ...cases: Case[]];

const CONTENT: readonly Case[] = [
  ['key', LONG, /^Key /],
  ['tenant', LONG, /^Tenant /],
  ['priority', '99', BROWSER],
  ['headers', 'no colon', /name: value/],
];

// biome-ignore format: each case has one line.
const formsOf = (queue: string, delayed: string, hook: string): readonly Form[] => [
  ['', 'New queue', { name: 'fresh' },
    ['name', 'a b', /^Name is invalid/],
    ['name', '..', /dot/],
    ['name', 'pub-1', /reserved/],
    ['partitions', '100000', /^Partitions must be at most \d+\.$/]],
  [queue, 'Add a group', { name: 'fresh' },
    ['name', 'a b', /^Name is invalid/],
    ['name', 'default', /already has/],
    ['kinds', LONG, /kinds must have/]],
  [queue, 'Send a message', { body: '1' }, ...CONTENT,
    ['delay', 'soon', /must be a duration/],
    ['delay', '999d', /^Delay must be at most 366d\.$/]],
  [queue, 'Purge', {}, ['tenant', LONG, /^Only this tenant /], ['key', LONG, /^Only this key /], ['kind', LONG, /^Only this kind /]],
  [queue, 'Replay', {}, ['since', '', BROWSER]],
  [`${queue}/settings`, 'Edit', {},
    ['max_attempts', 'abc', /^Maximum attempts must be a number\.$/],
    ['max_attempts', '2000000', /^Maximum attempts must be an integer from/],
    ['lease_ms', '2d', /^Lease must be at most 12h\.$/],
    ['lease_ms', '0', /^Lease must be at least 1ms\.$/],
    ['max_bytes', '10 apples', /must be a size/],
    ['dead_letter_queue', 'missing', /must be an existing/]],
  [`${queue}/groups/default`, 'Edit settings', {},
    ['backoff_max_ms', '999d', /^Longest backoff must be at most 366d\.$/],
    ['tenant_rate_per_s', 'abc', /must be a number/]],
  [`${queue}/groups/default`, 'Edit kinds', {}, ['kinds', '"open', /not a JSON string/]],
  [`${queue}/groups/default`, 'Push to a URL', { url: hook },
    ['url', 'ftp://127.0.0.1/', /^URL must be an http/],
    ['concurrency', '1000000', /^Concurrency must be at most/],
    ['timeout', '9d', /^Timeout must be at most \d+[mh]\.$/],
    ['headers', 'a b: c', /headers/i]],
  [`${queue}-pushed/groups/default`, 'Rotate the secret', {}, ['rotation', '999d', /^The old secret signs for must be at most \d+d\.$/]],
  [`${queue}/schedules`, 'New schedule', { name: 'fresh', when: '0 3 * * *', body: '1' }, ...CONTENT,
    ['name', 'a b', /^Name is invalid/],
    ['when', '61 * * * *', /61|minute/],
    ['when', '1ms', /^When must be at least 1s\.$/],
    ['timezone', 'Mars/Olympus', /zone/]],
  [`${queue}/dead-letters`, 'Redrive all', {}, ['from_step', LONG, /^From step /]],
  [`${queue}/messages/${delayed}`, 'Move the time', {}, ['deliver_at', '2999-01-01T00:00', /^New time /]],
  [`${queue}/messages/${delayed}`, 'Send a signal', { name: 'paid' },
    ['name', LONG, /name/i],
    ['value', '{', /^Value /],
    ['id', LONG, /^ID /]],
  ['keys', 'New key', { name: 'fresh', 'grants[0].queues': '*' },
    ['name', 'a b', /name of a key/],
    ['name', 'taken', /use another name/],
    ['grants[0].queues', 'a b', /a name, a prefix/],
    ['lifetime', '0', /in the future/],
    ['rate', '0', /^Requests per second must be at least/]],
];

interface Shown {
  readonly name?: string;
  readonly is_visible?: boolean;
  readonly text: string;
}

/** Describes the input that has the focus, once it is marked as wrong. */
const READ_ERROR = `(() => {
  const input = document.activeElement;
  const alert = input.matches('[aria-invalid=true]') && input.closest('.field').querySelector('[role=alert]');
  const general = document.querySelector('dialog .notice[role=alert]');
  if (!alert && !input.matches('dialog :user-invalid')) {
    if (!document.querySelector('dialog').open) return { text: 'accepted' };
    return { text: general?.textContent ?? '' };
  }
  const is_visible = [input, alert || input].every((each) => {
    const { x, y, width, height } = each.getBoundingClientRect();
    return each.contains(document.elementFromPoint(x + width / 2, y + height / 2));
  });
  return { name: input.name, is_visible, text: alert ? alert.textContent : 'the browser refuses it' };
})()`;

for (const [device, screen] of [
  ['laptop', LAPTOP],
  ['phone', PHONE],
] as const) {
  browserTest(`every form shows a wrong value at its field on a ${device}`, async (t) => {
    const hook = await startReceiver(t);
    await fill(device, [{ body: '1' }]);
    await handle(device, 'nack', { dead: true });
    const [delayed = ''] = await fill(device, [{ body: '1', delay_ms: HOUR_MS }]);
    await api('PUT', `queues/${device}-pushed`, {});
    await api('PUT', `queues/${device}-pushed/groups/default/push`, { url: hook });
    const { id } = await api('POST', 'keys', { name: 'taken', grants: [{ right: 'send', queues: '*' }] });
    const tab = await Tab.open(t, url(), '', screen);
    await tab.signIn(ADMIN);
    const dialog = tab.page.getByRole('dialog');
    const faults: string[] = [];
    for (const [view, button, valid, ...cases] of formsOf(`queues/${device}`, delayed, hook)) {
      await tab.visit(view);
      for (const [name, value, error] of cases) {
        await tab.press(button);
        for (const each of await dialog.getByLabel('to confirm').all()) await each.fill(device);
        for (const [each, text] of Object.entries({ ...valid, [name]: value }))
          await dialog.locator(`[name="${each}"]`).fill(text);
        // A purge is refused by its count, which also disables the button.
        if (button !== 'Purge') await dialog.locator('[type=submit]').click();
        let found: Shown = { text: '' };
        await until(`${button} refuses ${name}`, async () => {
          found = await tab.page.evaluate(READ_ERROR);
          return found.text !== '';
        });
        if (found.name !== name || !found.is_visible || !error.test(found.text))
          faults.push(`${button}, ${name}: ${JSON.stringify(found).slice(0, 300)}`);
        if (found.text !== 'accepted') await dialog.getByRole('button', { name: /^(Cancel|Done)$/ }).click();
        await dialog.waitFor({ state: 'hidden' });
      }
    }
    await api('DELETE', `keys/${id}`);
    t.deepEqual(faults, []);
  });
}
