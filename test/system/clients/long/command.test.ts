/** `npm run conformance` with wrong arguments and broken drivers. */
import test from 'ava';
import { Run } from '../../../support/processes.js';

const conformance = (...args: string[]): Promise<Run> =>
  new Run(process.execPath, ['dist/test/system/clients/command.js', ...args]).ended();

/** A driver that claims the success of each call. It runs a statement first. */
const pretender = (statement = ''): string[] => [
  process.execPath,
  '-e',
  `readline.createInterface(process.stdin).on('line', (line) => {
    const { id, call } = JSON.parse(line);
    ${statement};
    console.log(JSON.stringify({ id, returns: null }));
  })`,
];

for (const [problem, command, message] of [
  ['is missing', ['./no-such-driver'], /cannot start the driver: .*ENOENT/],
  ['prints text', pretender('console.log("hello")'), /neither a reply nor an event: hello/],
  ['prints other JSON', pretender('console.log(null)'), /neither a reply nor an event: null/],
  ['dies in a case', pretender('if (call === "send") throw Error("boom")'), /Error: boom.*ended with status 1/s],
] as const) {
  test(`reports a driver that ${problem}`, async (t) => {
    const { stdout, status } = await conformance('--match', 'connect skips a URL', '--', ...command);
    t.regex(stdout, message);
    t.regex(stdout, /0 passed, 0 failed, 1 not finished\n$/);
    t.is(status, 1);
  });
}

test('names the case and the step that a client fails', async (t) => {
  const { stdout, status } = await conformance('--match', 'connect skips a URL', '--', ...pretender());
  t.is(stdout, '✘ failover: connect skips a URL that is down\n    {"stored":["a"]}: got []\n\n0 passed, 1 failed\n');
  t.is(status, 1);
});

test('succeeds with a client that passes', async (t) => {
  const driver = [process.execPath, 'dist/test/system/clients/drivers/node.js', 'http'];
  const { stdout, status } = await conformance('--profile', 'core', '--match', 'connect skips a URL', '--', ...driver);
  t.is(stdout, '✔ failover: connect skips a URL that is down\n\n1 passed, 0 failed\n');
  t.is(status, 0);
});

test('refuses a selection without cases', async (t) => {
  const { stderr, status } = await conformance('--profile', 'core', '--match', 'sagas:', '--', ...pretender());
  t.regex(stderr, /^no title in the profile core contains sagas:\nusage/);
  t.is(status, 2);
});
