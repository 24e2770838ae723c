import { printable } from '../../common/text/printable.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../handler.js';

/** Sample handler that prints every item to standard output and to the log. */
export default async function echo(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  const { consumer_group_id, store_id, queue_id } = context;
  const text = Buffer.from(item.buffer).toString('utf8');
  const line =
    `consume echo "${text}" succeeded! consumer_group_id ${consumer_group_id} store_id ${store_id} ` +
    `queue_id ${queue_id} item_uin ${item.uin}`;
  // Scripts that read a pipe or a file expect the payload unchanged.
  await print(`${process.stdout.isTTY ? printable(line) : line}\n`);
  context.log(line);
  return 'OK';
}

/**
 * Resolves once the text has left the process, so that a kill cannot lose the output of an acknowledged item. Write
 * errors, such as a closed pipe, are ignored.
 */
function print(text: string): Promise<void> {
  return new Promise((resolve) => {
    process.stdout.write(text, () => resolve());
  });
}
