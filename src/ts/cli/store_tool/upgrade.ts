/** `store_tool_main upgrade`: raises the feature level of a store. */
import { describeUpgrade, upgrade } from '../upgrade.js';
import { numberOption } from './numbers.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction, UsageError } from './tool.js';

/** The `upgrade` function of the store tool. */
export const upgradeFunction: ToolFunction = {
  name: 'upgrade',
  summary: 'raise the feature level after every replica runs the new release',
  usage: `Usage: store_tool_main [-f FILE] upgrade [--level N] [--dry-run]

Raises the store's feature level, which allows newer commands in its log. This cannot be undone: older releases can no longer join
the store or open its data. The command is refused while a member is too old or unreachable. Repeat it if it was interrupted.
See docs/upgrades.md.

  --level N           the level to reach (default: the highest that every replica supports)
  --dry-run           check the members and print the current level, but change nothing
${TARGET_USAGE}

Exit status: 0 the store is at the level, or the dry run found no problem; 1 refused or incomplete; 2 wrong usage.`,
  run: async (args, output) => {
    const { values, positionals } = parsedArguments(args, {
      ...target_options,
      level: { type: 'string' },
      'dry-run': { type: 'boolean', default: false },
    });
    // An upgrade cannot be undone, so a word such as "status" must not be ignored.
    if (positionals.length > 1) throw new UsageError(`upgrade takes no argument "${positionals[1]}"`);
    const level = numberOption(values.level, '--level');
    const target = Target.open(values, output);
    try {
      const { client, files, store } = target;
      const cluster = { topic_id: files.info.topic_id, id: store.store_id };
      const dry_run = values['dry-run'];
      const result = await upgrade({ client, service: 'store', cluster, addresses: store.addrs, level, dry_run });
      const failed = result.reasons.length > 0;
      if (values.json) output.print(JSON.stringify(result));
      else for (const line of describeUpgrade(result)) (failed ? output.printError : output.print)(line);
      return failed ? STATUS.problems : STATUS.fine;
    } finally {
      await target.close();
    }
  },
};
