/** What effects.test.ts shares with its long cases. */
import { shareGateway } from '../../../gateway/fixture.js';
import { PHXQUEUE, Run, type RunOptions } from '../../../support/processes.js';

/** The gateway that the tests of a file share. */
export const api = shareGateway();

/** Runs a command whose arguments have no spaces. */
export function cli(line: string, options: RunOptions = {}): Promise<Run> {
  return new Run(PHXQUEUE, line.split(' '), { env: { PHXQUEUE_URL: api.url }, ...options }).ended();
}

/** Sends one message, and returns its id. */
export async function send(queue: string, message: object = {}): Promise<string> {
  const { body } = await api.call('POST', `/v1/queues/${queue}/messages`, { messages: [{ body: 'a', ...message }] });
  return body.results[0].id;
}
