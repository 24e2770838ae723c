/** `store_tool_main status`: how the replicas of a store stand. */
import { table } from '../table.js';
import { askStatus, mastersOf } from './status_view.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction } from './tool.js';

export const status: ToolFunction = {
  name: 'status',
  summary: 'how each replica stands',
  usage: `Usage: store_tool_main [-f FILE] status

A line for each replica: whether it is ready, has a vote, how many others it is connected to, how many Paxos groups it leads.
With --json the whole status page of each (docs/operations.md).

${TARGET_USAGE}

Exit status: 0 all replicas are ready; 1 one is not, or does not answer; 2 wrong usage.`,
  run: async (args, output) => {
    const { values } = parsedArguments(args, target_options);
    const target = Target.open(values, output);
    try {
      const answers = await askStatus(target);
      if (values.json) {
        const pages = answers.map(({ place, addr, page, reason }) => ({
          place,
          address: addressOf(addr),
          page,
          reason,
        }));
        output.print(JSON.stringify(pages, null, 2));
      } else {
        const masters = mastersOf(answers);
        const rows = answers.map(({ place, addr, view, reason }) => {
          if (view === null) return [String(place), addressOf(addr), 'no answer', '', '', '', reason];
          const leads = masters.filter((master) => master === place).length;
          const state = view.ready ? 'ready' : 'not ready';
          const vote = view.votes ? 'votes' : 'no vote';
          return [
            String(place),
            addressOf(addr),
            state,
            vote,
            `${view.connected_peers} peers`,
            `leads ${leads} of ${masters.length}`,
            view.reason,
          ];
        });
        const head = ['place', 'address', 'state', 'vote', 'connected', 'groups', 'why not'];
        for (const line of table(head, rows, head.length)) output.print(line);
      }
      return answers.every(({ view }) => view?.ready === true) ? STATUS.fine : STATUS.problems;
    } finally {
      await target.close();
    }
  },
};

function addressOf({ ip, port }: { readonly ip: string; readonly port: number }): string {
  return `${ip}:${port}`;
}
