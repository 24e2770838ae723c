/** `store_tool_main queues`: depth of queues, and how far each consumer group is behind. */
import { groupList } from '../../replica/leadership/master_watch.js';
import { table } from '../table.js';
import { numberOption } from './numbers.js';
import { askStatus, mastersOf, queuesOf, silences } from './status_view.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction } from './tool.js';

export const queues: ToolFunction = {
  name: 'queues',
  summary: 'depth of queues, lag of consumer groups',
  usage: `Usage: store_tool_main [-f FILE] queues [--queue Q] [--group G] [--lagging]

A line for each queue and consumer group, as the queue's master sees it: items that are kept, cursors of the first and the last of
them, up to where the group acknowledged and was handed out, and how many items it has not acknowledged. Queues that never had
an item, and those of Paxos groups without a master, are missing. A warning names each queue with stranded items:
unacknowledged items of a consumer group that is no longer configured for the queue.

  --queue Q           that queue only
  --group G           that consumer group only
  --lagging           only what is not acknowledged entirely
${TARGET_USAGE}

Exit status: 0; 1 a Paxos group has no master; 2 wrong usage.`,
  run: async (args, output) => {
    const { values } = parsedArguments(args, {
      ...target_options,
      queue: { type: 'string' },
      group: { type: 'string' },
      lagging: { type: 'boolean', default: false },
    });
    const queue_id = numberOption(values.queue, '--queue');
    const consumer_group = numberOption(values.group, '--group');
    const target = Target.open(values, output);
    try {
      const answers = await askStatus(target);
      const found = queuesOf(answers)
        .filter(({ queue }) => queue_id === null || queue === queue_id)
        .map((queue) => ({
          ...queue,
          consumer_groups: queue.consumer_groups.filter(
            (lag) =>
              (consumer_group === null || lag.consumer_group === consumer_group) &&
              (!values.lagging || lag.lag_items > 0),
          ),
        }))
        .filter(
          ({ consumer_groups, stranded_items }) =>
            !values.lagging || consumer_groups.length > 0 || (consumer_group === null && stranded_items > 0),
        );
      if (values.json) output.print(JSON.stringify(found));
      else {
        const rows = found.flatMap(({ queue, items, first_cursor, last_cursor, consumer_groups }) => {
          const depth = [String(queue), String(items), text(first_cursor), text(last_cursor)];
          if (consumer_groups.length === 0) return [[...depth, '-', '-', '-', '-']];
          return consumer_groups.map((lag) => [
            ...depth,
            String(lag.consumer_group),
            text(lag.acknowledged),
            text(lag.handed_out),
            String(lag.lag_items),
          ]);
        });
        const head = ['queue', 'items', 'first', 'last', 'group', 'acknowledged', 'handed out', 'lag'];
        for (const line of table(head, rows, 0)) output.print(line);
      }
      for (const { queue, stranded_items } of found) {
        if (stranded_items === 0) continue;
        output.printError(
          `warning: queue ${queue} has ${stranded_items} stranded items; see "Stranded items" in docs/operations.md`,
        );
      }
      for (const line of silences(answers)) output.printError(line);
      const map = mastersOf(answers);
      const masterless = [...map.keys()].filter((group) => map[group] === null);
      if (masterless.length > 0) {
        output.printError(`the list is incomplete: no master answered for Paxos ${groupList(masterless)}`);
      }
      return map.length > 0 && masterless.length === 0 ? STATUS.fine : STATUS.problems;
    } finally {
      await target.close();
    }
  },
};

function text(cursor: number | null): string {
  return cursor === null ? '-' : String(cursor);
}
