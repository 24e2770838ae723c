// Runs every code block of the guides to the SDK.
import { readFileSync } from 'node:fs';
import test from 'ava';
import { runSnippets, type Snippet, sdkGuides, snippetsOf } from '../../guide/snippets.js';
import { fakeServer } from './fake_server.js';

const PAGES = sdkGuides();
const SEND_ONE = `await emails.send({ to: 'reader@example.com' });`;

/** Defines what a block takes from earlier blocks and from the reader's application, and ends its workers. */
function complete({ language, code }: Snippet, webhook_url: string): string {
  if (language === 'sh' || code.includes("from 'node:test'")) return code;
  const group = /group(?:: |\()'(audit|hooks)'/.exec(code)?.[1] ?? 'default';
  const has_worker = code.includes('emails.work') || code.includes('hooks.push(');
  return `
    globalThis.connect = (await import('phxqueue/client')).connect;
    globalThis.client = await globalThis.connect('http://127.0.0.1:7400', { timeoutMs: 0 });
    globalThis.emails = await globalThis.client.createQueue('emails');
    globalThis.sendEmail = (body) => console.log('to', body.to);
    globalThis.webhookUrl = '${webhook_url}';
    ${code.includes('.receive(') ? SEND_ONE : ''}
    ${code}
    ${has_worker ? SEND_ONE : ''}
    // A closing client releases a leased message whose handler has not started, so this also waits for the leases.
    const isBusy = ({ ready, inFlight }) => ready + inFlight > 0;
    while (${has_worker} && isBusy(await emails.group('${group}').info())) {
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    await client.close();`;
}

test('every code block of the guides runs', async (t) => {
  const webhook = await fakeServer(t, () => ({ body: {} }));
  const results = await runSnippets(PAGES, { prepare: (snippet) => complete(snippet, webhook.url) });
  const outputOf = (title: string) => results.find(({ heading }) => heading === title)?.stdout ?? '';
  t.is(results.length, PAGES.flatMap(snippetsOf).length);
  // The command line notes an empty listing on standard error, where a worker also logs a failed attempt.
  const quiet = results.filter(({ code }) => !/phxqueue (?:peek|waiting-sends list)|'try again'|node:test/.test(code));
  t.is(quiet.map(({ stderr }) => stderr).join(''), '');
  t.regex(outputOf('The Node.js SDK'), /to ada@example.com/);
  t.regex(outputOf('Run workers'), /to eve@example.com/);
  t.regex(outputOf('Receiving without a worker'), /to reader@example.com/);
  t.regex(outputOf('Handle messages in batches'), /to reader@example.com/);
  t.is(outputOf('Unique jobs and debouncing'), '2\n');
  const workflows = readFileSync('docs/guide/workflows.md', 'utf8');
  t.true(workflows.includes(`\`\`\`text\n${outputOf('One handler, run by run')}\`\`\``));
  t.is(outputOf('Many children'), '8\n');
  t.regex(outputOf('Over HTTP'), /"suspended":true.*"suspended":false,"value":"true".*"ok":true/s);
  t.regex(outputOf('Clean up after an abort'), /^the room is held\nto ada@example.com\n.* was aborted\n$/);
  for (const title of ['Test a handler', 'Test a workflow']) t.regex(outputOf(title), /\bpass 2\b/);
  t.is(outputOf('Stop a job'), 'aborted\n');
  t.is(outputOf('Coming from BullMQ or Celery'), '400\nacknowledged 2\n');
  t.regex(outputOf('Groups'), /^audit [\da-f-]{36}$/m);
  t.deepEqual(webhook.seen.at(-1)?.body, { to: 'reader@example.com' });
});
