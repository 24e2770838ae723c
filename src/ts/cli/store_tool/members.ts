/** `store_tool_main members`: who takes part in the Paxos groups of a store; adds and removes replicas. */
import { setTimeout as delay } from 'node:timers/promises';
import { decode, encode } from '../../protocol/messages.js';
import { table } from '../table.js';
import { type MembersView, newestGroups, type Said, viewOf } from './members_view.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction, type ToolOutput, UsageError } from './tool.js';

const USAGE = `Usage: store_tool_main [-f FILE] members [list]
       store_tool_main [-f FILE] members add PLACE [--learner] [--timeout S]
       store_tool_main [-f FILE] members remove PLACE [--timeout S]

Who takes part in the Paxos groups of a store, and who votes. PLACE is the position of a replica in the store's "addrs",
counted from 1, or its ip:port.

  list     what all replicas say (the default)
  add      a replica that is started, on an empty folder, gets a vote in all groups: it becomes a learner, catches up, then
           votes; with --learner it only follows
  remove   a replica gets out of all groups; what it leads it hands over before. Stop it afterwards

Each group changes one member at a time, and none where the others that answer would be no majority. What was begun and not
done, for example because a replica is down, goes on when the command is given again.

${TARGET_USAGE}
  --timeout S         give up after so many seconds without progress (default 60); the last round may add up to 3

Exit status: 0 as wanted, and all replicas agree; 1 not done, or list found something wrong; 2 wrong usage.`;

/** As in proto/rpc/store.proto. */
const WANTED = { list: 0, voter: 1, learner: 2, none: 3 } as const;
const OUTCOME = { done: 1, changed: 2, waits: 3, refused: 4 } as const;

const LIST_TIMEOUT_MS = 3_000;
/** A replica stops beginning changes after 2 s; one of them may still wait for a slow majority. */
const CHANGE_TIMEOUT_MS = 30_000;
const PAUSE_MS = 200;

export const members: ToolFunction = {
  name: 'members',
  summary: 'the replicas of a store: list them, add one, remove one',
  usage: USAGE,
  run: async (args, output) => {
    const options = {
      ...target_options,
      learner: { type: 'boolean', default: false },
      timeout: { type: 'string', default: '60' },
    } as const;
    const { values, positionals } = parsedArguments(args, options);
    const [, action = 'list', place, ...more] = positionals;
    if (more.length > 0) throw new UsageError(`${more.join(' ')} is too much`);
    if (action !== 'list' && action !== 'add' && action !== 'remove') {
      throw new UsageError(`members ${action}: use list, add or remove`);
    }
    if ((action === 'list') !== (place === undefined))
      throw new UsageError(`members ${action}: one PLACE with add and remove`);
    if (values.learner && action !== 'add') throw new UsageError('--learner goes with add');
    const timeout_s = Number(values.timeout);
    if (!(timeout_s > 0)) throw new UsageError(`--timeout takes seconds, not ${values.timeout}`);
    const target = Target.open(values, output);
    try {
      if (place === undefined) return await list(target, values.json, output);
      const wanted = action === 'remove' ? WANTED.none : values.learner ? WANTED.learner : WANTED.voter;
      const request = { place: placeIn(target, place), wanted, stalled_ms: timeout_s * 1_000 };
      return await bring(target, request, values.json, output);
    } finally {
      await target.close();
    }
  },
};

function placeIn({ store }: Target, text: string): number {
  const index = store.addrs.findIndex(({ ip, port }) => `${ip}:${port}` === text);
  if (index >= 0) return index + 1;
  if (/^[1-9]\d?$/.test(text)) return Number(text);
  throw new UsageError(`${text} is no PLACE: use a number from 1, or an ip:port of store ${store.store_id}`);
}

async function ask(target: Target, wanted: number, place: number, timeout_ms: number): Promise<Said[]> {
  const { store, files } = target;
  const { store_id } = store;
  const body = encode('MembersRequest', { topic_id: files.info.topic_id, store_id, wanted, place });
  const replies = await target.callAll('Members', body, timeout_ms);
  return replies.map((reply, index) => {
    const said = { place: index + 1, addr: reply.addr };
    if (reply.body === null) return { ...said, response: null, reason: reply.reason };
    return { ...said, response: decode('MembersResponse', reply.body), reason: '' };
  });
}

async function list(target: Target, json: boolean, { print }: ToolOutput): Promise<number> {
  const view = viewOf(await ask(target, WANTED.list, 0, LIST_TIMEOUT_MS));
  if (json) print(JSON.stringify(view));
  else for (const line of linesOf(view)) print(line);
  return view.problems.length === 0 ? STATUS.fine : STATUS.problems;
}

function linesOf({ groups, places, problems }: MembersView): string[] {
  const rows = places.map(({ place, address, voter_in, learner_in, leads, votes }) => {
    const state = votes === null ? 'no answer' : votes ? 'votes' : 'no vote';
    return [String(place), address === '' ? '-' : address, state, ...[voter_in, learner_in, leads].map(String)];
  });
  const head = ['place', 'address', 'state', 'voter in', 'learner in', 'leads'];
  return [...table(head, rows, 3), `of ${groups} groups`, ...problems.map((problem) => `! ${problem}`)];
}

interface Request {
  readonly place: number;
  readonly wanted: number;
  /** Gives up after so long without progress. */
  readonly stalled_ms: number;
}

/** Asks all replicas again and again until each group is as wanted. */
async function bring(target: Target, request: Request, json: boolean, output: ToolOutput): Promise<number> {
  const { place, wanted, stalled_ms } = request;
  let best = -1;
  let progress_ms = performance.now();
  for (;;) {
    const left_ms = progress_ms + stalled_ms - performance.now();
    // The last round still needs time to learn why there is no progress.
    const timeout_ms = Math.min(CHANGE_TIMEOUT_MS, Math.max(LIST_TIMEOUT_MS, Math.ceil(left_ms)));
    const round = roundOf(await ask(target, wanted, place, timeout_ms), request);
    if (round.done > Math.max(best, 0) || round.changed > 0) progress_ms = performance.now();
    if (round.done > best && round.groups > 0 && !json)
      output.print(`replica ${place}: ${round.done} of ${round.groups} groups are as wanted`);
    best = Math.max(best, round.done);
    const finished = round.groups > 0 && round.done === round.groups && round.obstacle === '';
    const stalled = performance.now() - progress_ms >= stalled_ms;
    if (finished || stalled || round.refusals.length > 0) {
      const reasons = [...round.refusals, ...(finished ? [] : round.reasons)];
      if (json)
        output.print(JSON.stringify({ place, done: finished, groups: round.groups, groups_done: round.done, reasons }));
      else if (finished) output.print(closingLine(request));
      for (const reason of reasons) output.printError(reason);
      return finished ? STATUS.fine : STATUS.problems;
    }
    if (round.changed === 0) await delay(PAUSE_MS);
  }
}

interface Round {
  readonly groups: number;
  readonly done: number;
  readonly changed: number;
  /** What keeps the replica itself from its vote, if it is to have one. */
  readonly obstacle: string;
  readonly refusals: readonly string[];
  /** Why not all is done. */
  readonly reasons: readonly string[];
}

function roundOf(said: readonly Said[], { place, wanted }: Request): Round {
  const groups = newestGroups(said).length;
  const outcomes = said.flatMap(({ response }) => response?.groups ?? []).filter(({ outcome }) => outcome > 0);
  const of = (outcome: number): number[] =>
    outcomes.flatMap((group) => (group.outcome === outcome ? [group.group_id] : []));
  const told = (outcome: number): string[] =>
    [...new Set(outcomes.flatMap((group) => (group.outcome === outcome ? [group.detail] : [])))].sort();
  const own = said.find((each) => each.place === place);
  const obstacle = wanted === WANTED.voter ? (own?.response?.obstacle ?? own?.reason ?? '') : '';
  const silent = said.flatMap((each) =>
    each.response === null ? [`replica ${each.place}: no answer: ${each.reason}`] : [],
  );
  const unled = groups - new Set(outcomes.map(({ group_id }) => group_id)).size;
  const leaderless = unled > 0 ? [`${unled} groups have no leader that answers`] : [];
  return {
    groups,
    done: new Set(of(OUTCOME.done)).size,
    changed: of(OUTCOME.changed).length,
    obstacle,
    refusals: told(OUTCOME.refused),
    reasons: [
      ...told(OUTCOME.waits),
      ...(obstacle === '' ? [] : [`replica ${place}: ${obstacle}`]),
      ...leaderless,
      ...silent,
    ],
  };
}

function closingLine({ place, wanted }: Request): string {
  switch (wanted) {
    case WANTED.none:
      return `replica ${place} is no member any more: stop it`;
    case WANTED.learner:
      return `replica ${place} follows all groups`;
    default:
      return `replica ${place} votes in all groups`;
  }
}
