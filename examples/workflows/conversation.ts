/** A conversation of any length. It answers its questions in order, and ends after the signal `close` or 30 quiet days. */
import type { Client, Queue } from 'phxqueue/client';

const QUIET_MS = 30 * 86_400_000;
/** The assistant sees this many earlier turns. */
const REMEMBERED_TURNS = 20;

export interface Chat {
  readonly user: string;
}

export interface Turn {
  readonly question: string;
  readonly answer: string;
}

export interface Assistant {
  answer(question: string, history: readonly Turn[]): Promise<string>;
  show(chat: Chat, answer: string): Promise<void>;
}

export async function startChats(client: Client, assistant: Assistant): Promise<Queue<Chat>> {
  const chats = await client.createQueue<Chat>('chats');
  chats.work(async ({ body: chat, step }) => {
    const history: Turn[] = step.carried ?? [];
    const signal = await step.waitForAny<string>('turn', ['question', 'close'], { timeoutMs: QUIET_MS });
    if (signal?.name !== 'question') return;
    const question = signal.value;
    const answer = await step.run('answer', () => assistant.answer(question, history), { retry: { maxAttempts: 10 } });
    await step.run('show', () => assistant.show(chat, answer));
    await step.continueAsNew([...history, { question, answer }].slice(-REMEMBERED_TURNS));
  });
  return chats;
}
