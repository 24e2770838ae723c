/** `replay`: has items delivered again, by the replicas that lead their queues, and tells how far that has come. */
import type { Addr } from '../../protocol/messages.js';
import type { RpcClient } from '../../rpc/client/client.js';
import type { ReplayAnswer } from '../../store/replay/service.js';
import { askAllJson, coverageLine } from './json_call.js';
import { numberOption } from './numbers.js';
import { parsedArguments, Target, TEXT_TARGET_USAGE, target_options } from './target.js';
import { type ToolFunction, UsageError } from './tool.js';

/** How long a replica may look for where to begin, in milliseconds. */
const REPLAY_MS = 60_000;

export const replayFunction: ToolFunction = {
  name: 'replay',
  summary: 'have items delivered again, and see how far that has come',
  usage: `Usage: store_tool_main [-f FILE] replay [--cursor C | --since S] [--group G]... [--pub P]...

Sends consumer groups back to behind a cursor, or to the items that came since a time, in all queues of the pubs. Items come again only
as far as they are still kept (store_paxos_hold_log_count, store_hold_s, store_hold_bytes). Without --cursor and --since it tells how far
earlier replays have come, and whether one was cut short: where a replica with less history takes the lead, it goes on with what is there.

  --cursor C          deliver again what lies behind this cursor (0: everything that is kept)
  --since S           deliver again what came at this time or later: seconds since 1970
  --group G           only this consumer group; may be given several times (default: all)
  --pub P             only queues of this pub; may be given several times (default: all)
${TEXT_TARGET_USAGE}

Exit status: 0; 1 a replica did not answer, or a Paxos group has no leader; 2 wrong usage.`,
  run: async (args, output) => {
    const many = { type: 'string', multiple: true } as const;
    const { values } = parsedArguments(args, {
      ...target_options,
      cursor: { type: 'string' },
      since: { type: 'string' },
      group: many,
      pub: many,
    });
    const cursor = numberOption(values.cursor, '--cursor');
    const timestamp_s = numberOption(values.since, '--since');
    if (cursor !== null && timestamp_s !== null) throw new UsageError('replay: --cursor or --since, not both');
    const request = {
      ...(cursor === null ? {} : { cursor }),
      ...(timestamp_s === null ? {} : { timestamp_s }),
      consumer_group_ids: numbersOf(values.group, '--group'),
      pub_ids: numbersOf(values.pub, '--pub'),
    };
    const target = Target.open(values, output);
    try {
      const { client, store } = target;
      return await replay({ client, addresses: store.addrs, request, print: (line) => output.print(line) });
    } finally {
      await target.close();
    }
  },
};

function numbersOf(texts: readonly string[] | undefined, option: string): number[] {
  return (texts ?? []).flatMap((text) => numberOption(text, option) ?? []);
}

export interface ReplayOptions {
  readonly client: Pick<RpcClient, 'call'>;
  /** Of the replicas of one store. */
  readonly addresses: readonly Addr[];
  /** Empty lists: all. Without `cursor` and `timestamp_s` only the progress of earlier replays is told. */
  readonly request: {
    readonly cursor?: number;
    readonly timestamp_s?: number;
    readonly consumer_group_ids?: readonly number[];
    readonly pub_ids?: readonly number[];
  };
  readonly print: (line: string) => void;
}

/** Prints what happened; resolves to the exit code of the process: 1 if a replica did not answer or a Paxos group was left out. */
export async function replay({ client, addresses, request, print }: ReplayOptions): Promise<number> {
  let code = 0;
  const led = new Set<number>();
  let groups = 0;
  const answers = await askAllJson<ReplayAnswer>(client, addresses, 'Replay', JSON.stringify(request), REPLAY_MS);
  for (const { place, answer } of answers) {
    if (typeof answer === 'string') {
      print(`${place}: ${answer}`);
      code = 1;
      continue;
    }
    for (const group of answer.led_group_ids) led.add(group);
    groups = answer.groups;
    for (const { queue_id, consumer_group, target, through } of answer.replayed) {
      print(
        `${place}: queue ${queue_id}, consumer group ${consumer_group}: goes back from cursor ${through} to ${target}`,
      );
    }
    for (const { queue_id, consumer_group, target, through, at, left_out, state } of answer.progress) {
      const stands = state === 'under way' ? `at cursor ${at}` : state;
      const gap = left_out === 0 ? '' : `, ${left_out} items may not have come again`;
      print(
        `${place}: queue ${queue_id}, consumer group ${consumer_group}: replay of ${target} to ${through}: ${stands}${gap}`,
      );
    }
  }
  const replays = request.cursor !== undefined || request.timestamp_s !== undefined;
  if (replays) {
    const all = led.size > 0 && led.size === groups;
    print(coverageLine(led.size, groups, 'replayed'));
    if (!all) code = 1;
  }
  return code;
}
