/** `store_tool_main dead-letters`: items whose deliveries failed for good: lists, shows, puts into a queue again, drops. */
import { PhxError } from '../../errors.js';
import { DeadLetters, type OpenedLetter, type StoredLetter } from '../../producer/dead_letter_client.js';
import { numberOption } from './numbers.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction, type ToolOutput, UsageError } from './tool.js';

const TEXT_BYTES_MAX = 200;

export const deadLetters: ToolFunction = {
  name: 'dead-letters',
  summary: 'items whose deliveries failed for good: list, show, redrive, drop',
  usage: `Usage: store_tool_main [-f FILE] dead-letters list [--group G] [--pub P]
       store_tool_main [-f FILE] dead-letters show LETTER...
       store_tool_main [-f FILE] dead-letters redrive (LETTER... | --all) [--group G] [--pub P]
       store_tool_main [-f FILE] dead-letters drop (LETTER... | --all) [--group G] [--pub P]

Items whose retry chain is at its end lie among the dead letters of their store until somebody takes them away. LETTER is the first number
of a line of the list. redrive puts the item into the first queue of its pub, for the consumer group that could not handle it alone, and
drops the letter once it is there; if it is interrupted in between, the item comes twice. --json applies to list and show.

  --group G           only of this consumer group
  --pub P             only of this pub
  --all               all letters that the list has
${TARGET_USAGE}

Exit status: 0 done; 1 not, or not all: a replica does not answer, or there is no such letter; 2 wrong usage.`,
  run: async (args, output) => {
    const { values, positionals } = parsedArguments(args, {
      ...target_options,
      group: { type: 'string' },
      pub: { type: 'string' },
      all: { type: 'boolean', default: false },
    });
    const [action, ...names] = positionals.filter((word) => word !== 'dead-letters');
    const filter = {
      consumer_group_id: idOption(values.group, '--group'),
      pub_id: idOption(values.pub, '--pub'),
    };
    const target = Target.open(values, output);
    const { store_id } = target.store;
    const { topic_name } = target.files.info;
    await target.close();
    const letters = new DeadLetters({ global_config_path: values.config, topic: topic_name });
    try {
      if (action === 'list') return await list(await letters.list(store_id, filter), values.json, output);
      if (action !== 'show' && action !== 'redrive' && action !== 'drop') {
        throw new UsageError('dead-letters: say list, show, redrive or drop');
      }
      const all = values.all && action !== 'show';
      if (names.length > 0 && values.all) throw new UsageError(`dead-letters ${action}: name letters, or say --all`);
      if (names.length === 0 && !all) throw new UsageError(`dead-letters ${action}: say which letters`);
      const ids = all ? (await letters.list(store_id, filter)).map(({ letter_id }) => letter_id) : names.map(letterId);
      let missing = 0;
      for (const id of ids) {
        const line = await act(letters, action, store_id, id, values.json);
        if (line === null) missing += 1;
        if (line === null)
          output.printError(`there is no letter ${id}; "dead-letters list" shows the letters of this store`);
        else output.print(line);
      }
      return missing === 0 ? STATUS.fine : STATUS.problems;
    } catch (error) {
      if (!(error instanceof PhxError) || error.code === 'CONFIG') throw error;
      output.printError(error.message);
      return STATUS.problems;
    } finally {
      await letters.close();
    }
  },
};

/** 0 if the option is not given: any. */
function idOption(text: string | undefined, option: string): number {
  const id = numberOption(text, option);
  if (id === 0) throw new UsageError(`${option} takes an id, from 1 on`);
  return id ?? 0;
}

/** What was done, or null if there is no such letter. */
async function act(
  letters: DeadLetters,
  action: 'show' | 'redrive' | 'drop',
  store_id: number,
  id: bigint,
  json: boolean,
): Promise<string | null> {
  if (action === 'show') {
    const letter = await letters.show(store_id, id);
    return letter === null ? null : shown(letter, json);
  }
  if (action === 'drop') return (await letters.drop(store_id, id)) ? `dropped ${id}` : null;
  const placement = await letters.redrive(store_id, id);
  if (placement === null) return null;
  return `${id} is in queue ${placement.queue_id} of store ${placement.store_id} at cursor ${placement.cursor}`;
}

function list(found: readonly StoredLetter[], json: boolean, { print }: ToolOutput): number {
  if (json) print(JSON.stringify(found.map(plain)));
  else for (const letter of found) print(lineOf(letter));
  return STATUS.fine;
}

function lineOf({
  letter_id,
  time,
  queue_id,
  cursor,
  consumer_group_id,
  pub_id,
  attempts,
  reason,
}: StoredLetter): string {
  const where = `queue ${queue_id} cursor ${cursor} group ${consumer_group_id} pub ${pub_id}`;
  return `${letter_id} ${time.toISOString()} ${where} attempts ${attempts}: ${reason}`;
}

function shown(letter: OpenedLetter, json: boolean): string {
  const { buffer, meta } = letter.item;
  const keys = { handle_id: meta?.handle_id ?? 0, uin: String(meta?.uin ?? 0n), client_id: meta?.client_id ?? '' };
  if (json) {
    const buffer_base64 = Buffer.from(buffer).toString('base64');
    return JSON.stringify({ ...plain(letter), ...keys, buffer_type: letter.item.buffer_type, buffer_base64 });
  }
  const text = JSON.stringify(Buffer.from(buffer.subarray(0, TEXT_BYTES_MAX)).toString());
  return `${lineOf(letter)}\n  handle ${keys.handle_id} uin ${keys.uin}, ${buffer.length} bytes: ${text}`;
}

/** Numbers of 64 bits are strings: JSON readers would round them. */
function plain({ letter_id, cursor, time, store_id, queue_id, ...rest }: StoredLetter) {
  const { consumer_group_id, pub_id, attempts, reason } = rest;
  const place = { letter_id: String(letter_id), store_id, queue_id, cursor: String(cursor) };
  return { ...place, time: time.toISOString(), consumer_group_id, pub_id, attempts, reason };
}

function letterId(text: string): bigint {
  if (!/^\d{1,15}$/.test(text)) throw new UsageError(`${text} is no letter`);
  return BigInt(text);
}
