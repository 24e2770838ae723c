/** What variables.test.ts shares with its long cases. */
import { once } from 'node:events';
import { Agent, get } from 'node:http';
import type { ExecutionContext } from 'ava';
import { PHXQUEUE, Run, type RunOptions } from '../../../support/processes.js';

/** Starts a node on a free port, and resolves once it is ready. */
export async function serve(t: ExecutionContext, { env, ...options }: RunOptions) {
  const run = new Run(PHXQUEUE, ['serve'], { env: { PHXQUEUE_LISTEN: '127.0.0.1:0', ...env }, ...options });
  t.teardown(() => void run.child.kill('SIGKILL'));
  await run.prints('"msg":"ready"');
  const url: string = run.json.find(({ msg }) => msg === 'ready').url;
  const stop = (): Promise<Run> => {
    run.child.kill('SIGTERM');
    return run.succeeded();
  };
  return { run, url, stop };
}

/** The keep-alive that a server announces. */
export async function keepAliveOf(url: string): Promise<string | undefined> {
  const agent = new Agent({ keepAlive: true });
  const [response] = await once(get(`${url}/healthz`, { agent }), 'response');
  agent.destroy();
  return response.headers['keep-alive'];
}
