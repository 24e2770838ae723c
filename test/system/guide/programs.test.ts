/** Runs the guides to the SDK against one server. Their queues must have different names, as on a reader's server. */
import test from 'ava';
import { open } from '../../sdk/client/fixture.js';
import { sharedServer } from '../../support/node.js';
import { sdkGuides } from './pages.js';
import { assertProgram, runScript, toExamples } from './programs.js';
import { codeBlocksOf } from './snippets.js';

/** The HTTP API reports a refused action with the status 200, so the exit status of `curl` does not show it. */
const REPLIES: Readonly<Record<string, RegExp>> = {
  'docs/guide/follow-ups.md': /"results":\[\{"ok":true\}\]/,
  'docs/guide/workflows.md': /"suspended":true.*"suspended":false,"value":"true".*"ok":true/s,
};

const url = await sharedServer();

for (const page of sdkGuides()) {
  const blocks = codeBlocksOf(page);
  if (blocks.length === 0) continue;
  test.serial(`the examples of ${page} run, and print what the page shows`, async (t) => {
    const { programs, scripts } = toExamples(blocks);
    // This page inspects a queue of the reader's application.
    if (page.endsWith('/stuck-messages.md')) await (await open(t, url)).createQueue('emails');
    for (const program of programs) await assertProgram(t, program, url);
    const running = runScript(scripts.join(''), url);
    const replies = REPLIES[page];
    if (replies === undefined) await t.notThrowsAsync(running);
    else t.regex(await running, replies);
  });
}
