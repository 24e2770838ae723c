/** Raises the feature level of a store or a lock: the client side of the RPC method `Upgrade`. */
import { setTimeout as sleep } from 'node:timers/promises';
import { PhxError } from '../errors.js';
import { type Addr, decode, encode } from '../protocol/messages.js';
import { RetCode, retCodeName, TransportResult } from '../protocol/ret_code.js';
import type { ClusterId, UpgradeRequest, UpgradeResponse } from '../replica/upgrade_method.js';
import type { RpcClient } from '../rpc/client/client.js';

const CALL_TIMEOUT_MS = 10_000;
/** How long the tool keeps trying while a group has no master, or a replica has not applied the new level. */
const UPGRADE_TIMEOUT_MS = 30_000;
const RETRY_MS = 100;

/** The replicas to upgrade, and the level to reach. */
export interface UpgradeOptions {
  readonly client: Pick<RpcClient, 'call'>;
  readonly service: 'store' | 'lock';
  readonly cluster: ClusterId;
  readonly addresses: readonly Pick<Addr, 'ip' | 'port'>[];
  /** Null selects the highest level that every replica supports. */
  readonly level: number | null;
  /** Runs the checks and changes nothing. */
  readonly dry_run: boolean;
}

/** The outcome of an upgrade. `--json` prints it. */
export interface UpgradeResult {
  readonly outcome: 'raised' | 'unchanged' | 'possible' | 'refused' | 'incomplete';
  /** The lowest level of any group on any replica that answered; null if none answered. */
  readonly level: number | null;
  readonly target_level: number | null;
  readonly reasons: readonly string[];
}

interface Survey {
  readonly answers: readonly UpgradeResponse[];
  readonly reasons: readonly string[];
}

/** Checks every member, then raises the level of all Paxos groups. It is safe to repeat after an interruption. */
export async function upgrade(options: UpgradeOptions): Promise<UpgradeResult> {
  const deadline_ms = performance.now() + UPGRADE_TIMEOUT_MS;
  let survey = await askAll(options, 0);
  const target = options.level ?? lowest(survey.answers.map(({ level_max }) => level_max));
  const result = (outcome: UpgradeResult['outcome'], reasons: readonly string[] = []): UpgradeResult => ({
    outcome,
    level: levelOf(survey),
    target_level: target,
    reasons,
  });
  const reasons = [...survey.reasons, ...(target === null ? [] : levelRefusals(survey, target))];
  if (target === null || reasons.length > 0) return result('refused', reasons);
  if (levelOf(survey) === target) return result('unchanged');
  if (options.dry_run) return result('possible');
  for (;;) {
    survey = await askAll(options, target);
    if (survey.reasons.length > 0) return result('incomplete', survey.reasons);
    if ((levelOf(survey) ?? 0) >= target) return result('raised');
    if (performance.now() > deadline_ms) {
      return result('incomplete', ['a Paxos group has no master, or a replica is still catching up']);
    }
    await sleep(RETRY_MS);
  }
}

/** Describes the result for an operator, one line for each element. */
export function describeUpgrade({ outcome, level, target_level, reasons }: UpgradeResult): string[] {
  const summaries = {
    raised: `raised the feature level to ${level}`,
    unchanged: `the feature level is already ${level}`,
    possible: `the feature level is ${level} and can be raised to ${target_level}`,
    refused: 'the feature level was not changed:',
    incomplete: `some Paxos groups may be at feature level ${target_level} already; fix this and run the command again:`,
  };
  return [summaries[outcome], ...reasons.map((reason) => `  ${reason}`)];
}

function levelRefusals({ answers }: Survey, target: number): string[] {
  const reached = Math.max(...answers.flatMap(({ levels }) => levels));
  if (reached > target) return [`the cluster has reached feature level ${reached}, and a level cannot be lowered`];
  return answers
    .filter(({ level_max }) => level_max < target)
    .map(({ replica, level_max }) => `replica ${replica} supports only feature level ${level_max}`);
}

async function askAll(options: UpgradeOptions, level: number): Promise<Survey> {
  const request: UpgradeRequest = { level, ...options.cluster };
  const replies = await Promise.all(options.addresses.map((address) => ask(options, address, request)));
  const answers = replies.filter((reply) => typeof reply !== 'string');
  const failures = replies.filter((reply) => typeof reply === 'string');
  if (answers.length === 0) return { answers, reasons: failures };
  // An address that does not answer matters only if it belongs to a member: a removed replica may still be in the files.
  const members = new Set(answers.flatMap((answer) => answer.members));
  const silent = [...members].filter((member) => !answers.some(({ replica }) => replica === member));
  if (silent.length > 0) {
    return { answers, reasons: [...failures, `every member must confirm, but replica ${silent.join(', ')} did not`] };
  }
  return { answers, reasons: [...new Set(answers.flatMap(({ refusals }) => refusals))] };
}

/** Returns the replica's response, or a sentence that says why there is none. */
async function ask(
  { client, service }: UpgradeOptions,
  { ip, port }: Pick<Addr, 'ip' | 'port'>,
  request: UpgradeRequest,
): Promise<UpgradeResponse | string> {
  const name = `${ip}:${port}`;
  try {
    const body = encode('StringValue', { value: JSON.stringify(request) });
    const reply = await client.call({ ip, port }, service, 'Upgrade', body, { timeout_ms: CALL_TIMEOUT_MS });
    switch (reply.result) {
      case RetCode.OK:
        return JSON.parse(decode('StringValue', reply.body).value);
      case TransportResult.BROKEN:
        return `${name} is too old to support feature levels: install this release there first`;
      case RetCode.NO_MASTER:
        return `${name} is still starting`;
      case RetCode.RANGE_TOPIC:
      case RetCode.ARG:
        return `${name} does not serve ${service} ${request.id} of topic ${request.topic_id}`;
      default:
        return `${name} answered ${retCodeName(reply.result)} (${reply.result})`;
    }
  } catch (error) {
    if (error instanceof PhxError) return `${name} did not answer: ${error.message}`;
    throw error;
  }
}

function levelOf({ answers }: Survey): number | null {
  return lowest(answers.flatMap(({ levels }) => levels));
}

function lowest(values: readonly number[]): number | null {
  return values.length === 0 ? null : values.reduce((a, b) => Math.min(a, b));
}
