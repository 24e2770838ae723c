/** What several commands say about dead letters: where they are, and how to unblock a key. */
import { type Api, queuePath } from './api.js';

/** A command does without its hint after this long, for example if the API key has used up its rate. */
const HINT_MS_MAX = 2_000;

/** Resolves to the queue to which a queue moves its dead letters. It is null if there is none, or no answer. */
export async function deadLetterQueueOf(api: Api, queue: string, signal?: AbortSignal): Promise<string | null> {
  const request = { timeoutMs: HINT_MS_MAX, signal };
  const reply = api.request<{ dead_letter_queue?: string | null }>('GET', queuePath(queue), request);
  return (await reply.catch(() => undefined))?.dead_letter_queue ?? null;
}

/** Returns the commands that unblock a key. They name the group, because the message may be dead in others too. */
export function unblockingCommands(queue: string, group: string, id: string): [purpose: string, command: string][] {
  return [
    ['to retry', `phxqueue dead-letters redrive ${queue} ${id} --group ${group}`],
    ['to skip', `phxqueue dead-letters drop ${queue} ${id} --group ${group}`],
  ];
}
