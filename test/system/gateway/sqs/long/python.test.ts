/** Runs boto3 and a Celery worker against a gateway that checks signatures, and the guide's examples. It needs pip. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import test, { type ExecutionContext } from 'ava';
import { errorMessage } from '../../../../../src/ts/errors.js';
import { digestOf, keyIdOf, newSecret } from '../../../../../src/ts/protocol/queues/keys.js';
import { startApi } from '../../../../gateway/fixture.js';
import { AWS_ENV } from '../../../../gateway/sqs/fixture.js';
import { scratchFolder } from '../../../../support/folders.js';
import { like } from '../../../../support/like.js';
import { Run } from '../../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../../support/waiting.js';
import { codeBlocksOf } from '../../../guide/snippets.js';

const SCRIPTS = resolve('test/system/gateway/sqs/python');
const run = promisify(execFile);
const venv = await mkdtemp(join(tmpdir(), 'phxqueue-python-'));
const python = join(venv, 'bin/python');

/** Resolves to the reason why the tests cannot run, or to null. */
async function install(): Promise<string | null> {
  const options = { timeout: TEST_TIMEOUT_MS };
  try {
    await run('python3', ['-m', 'venv', venv], options);
    await run(python, ['-m', 'pip', 'install', '--no-compile', '-qr', join(SCRIPTS, 'requirements.txt')], options);
    return null;
  } catch (error) {
    await rm(venv, { recursive: true, force: true });
    return `cannot install the Python packages: ${errorMessage(error).slice(0, 200)}`;
  }
}

const skip_reason = await install();
if (skip_reason === null) test.after.always(() => rm(venv, { recursive: true, force: true }));

function pythonTest(title: string, body: (t: ExecutionContext) => Promise<void>): void {
  if (skip_reason === null) test.serial(title, body);
  else test.serial.skip(`${title} (${skip_reason})`, body);
}

/** Starts a gateway, and returns the options of a process that knows no other endpoint or key. */
async function startForPython(t: ExecutionContext) {
  const secret = newSecret();
  const api = await startApi(t, {}, { keys: { required: true, admin_key: secret } });
  await api.gateway.keys.established;
  const env = {
    ...AWS_ENV,
    AWS_ENDPOINT_URL_SQS: api.url,
    AWS_DEFAULT_REGION: 'us-east-1',
    AWS_ACCESS_KEY_ID: keyIdOf(digestOf(secret)),
    AWS_SECRET_ACCESS_KEY: secret,
    PYTHONPYCACHEPREFIX: join(venv, 'cache'),
    C_FORCE_ROOT: 'true',
  };
  const read = async (path: string) =>
    (await api.call('GET', path, undefined, { headers: { authorization: `Bearer ${secret}` } })).body;
  return { read, options: { cwd: SCRIPTS, env, timeout: 2 * TEST_TIMEOUT_MS } };
}

pythonTest('boto3 uses every operation', async (t) => {
  const { options } = await startForPython(t);
  t.is((await run(python, ['use_boto3.py'], options)).stdout, 'done\n');
});

pythonTest('a Celery worker runs tasks, retries and countdowns', async (t) => {
  const { options, read } = await startForPython(t);
  const flags = ['--concurrency=2', '--without-mingle', '--without-gossip'];
  const worker = spawn(python, ['-m', 'celery', '--app=tasks', 'worker', ...flags], options);
  const closed = once(worker, 'close');
  t.teardown(async () => {
    worker.kill('SIGTERM');
    await closed;
  });
  let output = '';
  for (const stream of [worker.stdout, worker.stderr]) stream.on('data', (chunk) => (output += chunk));
  await run(python, ['tasks.py'], options);
  const plain = Array.from({ length: 20 }, (_, number) => `plain ${number}`);
  const expected = ['flaky 0', 'flaky 1', 'flaky 2', 'later', ...plain].sort();
  const ran = (): string[] => Array.from(output.matchAll(/^ran (.*)$/gm), ([, text = '']) => text).sort();
  const isDone = async (): Promise<boolean> =>
    ran().length >= expected.length && (await read('/v1/queues/celery')).groups[0].acknowledged >= expected.length;
  await until('every task has run and is deleted', isDone, 200).catch(() => t.fail(output));
  t.deepEqual(ran(), expected);
  like(t, await read('/v1/queues/celery'), { sent: expected.length, groups: [{ ready: 0, in_flight: 0 }] });
});

pythonTest('each client of the guide delivers a message', async (t) => {
  const blocks = codeBlocksOf('docs/guide/sqs.md').map(({ code }) => code);
  const [variables = '', boto3 = '', javascript = '', tasks = '', celery = ''] = blocks;
  const [{ url }, folder] = [await startApi(t), scratchFolder(t)];
  await writeFile(join(folder, 'tasks.py'), tasks);
  const PATH = `${join(venv, 'bin')}:${process.env['PATH']}`;
  const env = { ...AWS_ENV, PATH, PYTHONPYCACHEPREFIX: join(venv, 'cache'), C_FORCE_ROOT: 'true' };
  const start = (script: string, cwd: string, input = ''): Run => {
    const shell = new Run('sh', ['-ec', variables.replace('http://127.0.0.1:7400', url) + script], { cwd, env, input });
    t.teardown(async () => {
      shell.child.kill('SIGTERM');
      await shell.ended();
    });
    return shell;
  };
  t.is((await start('exec python', folder, boto3).succeeded()).stdout, 'Hello\n');
  await start(`exec ${process.execPath} --input-type=module`, '.', javascript).prints('Hello\n');
  // A Celery worker logs what its tasks print.
  await start(`exec 2>&1\n${celery.replace(/^celery /m, 'exec celery ')}`, folder).prints('Hello, Ada');
});
