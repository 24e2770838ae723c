/** `store_tool_main masters`: who leads which Paxos group. */
import { groupList } from '../../replica/leadership/master_watch.js';
import { table } from '../table.js';
import { askStatus, mastersOf, silences } from './status_view.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction } from './tool.js';

export const masters: ToolFunction = {
  name: 'masters',
  summary: 'who leads which Paxos group',
  usage: `Usage: store_tool_main [-f FILE] masters

The master map: a line for each replica with the Paxos groups that it leads. Queue q belongs to group q mod NGroup. With
--json one list of {"group", "place", "address"}; a group without a master has null.

${TARGET_USAGE}

Exit status: 0 each group has a master; 1 one has none; 2 wrong usage.`,
  run: async (args, output) => {
    const { values } = parsedArguments(args, target_options);
    const target = Target.open(values, output);
    try {
      const answers = await askStatus(target);
      const map = mastersOf(answers);
      const addressOf = (place: number | null): string | null => {
        const addr = place === null ? undefined : target.store.addrs[place - 1];
        return addr === undefined ? null : `${addr.ip}:${addr.port}`;
      };
      const masterless = [...map.keys()].filter((group) => map[group] === null);
      if (values.json) {
        output.print(JSON.stringify(map.map((place, group) => ({ group, place, address: addressOf(place) }))));
      } else {
        const rows = answers.map(({ place }) => {
          const led = [...map.keys()].filter((group) => map[group] === place);
          return [String(place), addressOf(place) ?? '', led.length === 0 ? 'none' : groupList(led)];
        });
        for (const line of table(['place', 'address', 'leads'], rows, 3)) output.print(line);
        if (masterless.length > 0) output.print(`! without a master: ${groupList(masterless)}`);
      }
      for (const line of silences(answers)) output.printError(line);
      return map.length > 0 && masterless.length === 0 ? STATUS.fine : STATUS.problems;
    } finally {
      await target.close();
    }
  },
};
