/** `reset-fences`: has the stores forget which tokens of locks they have seen. */
import type { ResetAnswer } from '../../store/fences/service.js';
import { askAllJson, coverageLine } from './json_call.js';
import { numberOption } from './numbers.js';
import { parsedArguments, Target, TEXT_TARGET_USAGE, target_options } from './target.js';
import { STATUS, type ToolFunction } from './tool.js';

export const resetFencesFunction: ToolFunction = {
  name: 'reset-fences',
  summary: 'forget the tokens of queue locks',
  usage: `Usage: store_tool_main [-f FILE] reset-fences [--queue Q]... [--group G]...

A queue that was ever served under a lock is served to nobody with a lower token, and to nobody without one. Two things need that to
be forgotten: the lock servers lost what they had, so tokens begin anew; or the group is to be consumed without locks again
(skip_lock 1). Stop the consumers of the old locks before.

  --queue Q           only this queue; may be given several times (default: all)
  --group G           only this consumer group; may be given several times (default: all)
${TEXT_TARGET_USAGE}

Exit status: 0; 1 a replica did not answer, or a Paxos group has no master: repeat it; 2 wrong usage.`,
  run: async (args, output) => {
    const many = { type: 'string', multiple: true } as const;
    const { values } = parsedArguments(args, { ...target_options, queue: many, group: many });
    const numbers = (texts: readonly string[] | undefined, option: string): number[] =>
      (texts ?? []).flatMap((text) => numberOption(text, option) ?? []);
    const asked = {
      queue_ids: numbers(values.queue, '--queue'),
      consumer_group_ids: numbers(values.group, '--group'),
    };
    const target = Target.open(values, output);
    let code: number = STATUS.fine;
    const led = new Set<number>();
    let groups = 0;
    try {
      const { client, store } = target;
      const answers = await askAllJson<ResetAnswer>(client, store.addrs, 'ResetFences', JSON.stringify(asked));
      for (const { place, answer } of answers) {
        if (typeof answer === 'string') {
          output.print(`${place}: ${answer}`);
          code = STATUS.problems;
          continue;
        }
        for (const group of answer.led_group_ids) led.add(group);
        groups = answer.groups;
        for (const { queue_id, consumer_group, token } of answer.reset) {
          output.print(`${place}: queue ${queue_id}, consumer group ${consumer_group}: token ${token} is forgotten`);
        }
      }
      output.print(coverageLine(led.size, groups, 'asked'));
      return led.size === groups ? code : STATUS.problems;
    } finally {
      await target.close();
    }
  },
};
