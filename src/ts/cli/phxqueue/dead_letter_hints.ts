/** What several commands say about dead letters: where they are, and how to unblock a key. */
import { type Api, queuePath } from './api.js';

/** A command does without its hint after this long, for example if the API key has used up its rate. */
const HINT_MS_MAX = 2_000;

/** The fields of a queue that say where its dead letters are. */
export interface DeadLetterPlaces {
  readonly dead_letter_queue?: string | null;
  readonly pub_id?: number;
  readonly groups?: readonly { readonly name: string; readonly consumes_by?: string; readonly dead?: number }[];
}

/** Asks where a queue's dead letters are. Without an answer, the result is empty. */
export async function deadLetterPlacesOf(api: Api, queue: string, signal?: AbortSignal): Promise<DeadLetterPlaces> {
  const reply = api.request<DeadLetterPlaces>('GET', queuePath(queue), { timeoutMs: HINT_MS_MAX, signal });
  return (await reply.catch(() => undefined)) ?? {};
}

/** Says how to see the dead letters of a pub's configured consumer groups. Null if they have none. */
export function cursorGroupsHint({ pub_id, groups = [] }: DeadLetterPlaces): string | null {
  const names = groups
    .filter(({ consumes_by, dead }) => consumes_by === 'cursor' && dead !== 0)
    .map(({ name }) => name);
  if (names.length === 0) return null;
  const command = `store_tool_main dead-letters list --pub ${pub_id}`;
  return `This command does not cover the dead letters of ${names.join(', ')}: see "${command}".`;
}

/** Returns the commands that unblock a key. They name the group, because the message may be dead in others too. */
export function unblockingCommands(queue: string, group: string, id: string): [purpose: string, command: string][] {
  return [
    ['to retry', `phxqueue dead-letters redrive ${queue} ${id} --group ${group}`],
    ['to skip', `phxqueue dead-letters drop ${queue} ${id} --group ${group}`],
  ];
}
