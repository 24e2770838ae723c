/**
 * Raises the feature level of a store or a lock service. The feature level is a version number that determines which
 * commands the replicated log may contain. This file is the client side of the RPC method `Upgrade`.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { formatAddress } from '../../common/net/address.js';
import { olderMemberRefusals } from '../../common/queue_api/feature_levels.js';
import { PhxError } from '../../errors.js';
import { type Addr, decode, encode } from '../../protocol/messages.js';
import type { ClusterId, UpgradeRequest, UpgradeResponse } from '../../protocol/operator.js';
import { RetCode, retCodeName, TransportResult } from '../../protocol/ret_code.js';
import type { RpcClient } from '../../rpc/client/client.js';

const CALL_TIMEOUT_MS = 10_000;
/** How long an upgrade keeps trying while a group has no master, or a replica has not applied the new level. */
const UPGRADE_TIMEOUT_MS = 30_000;
const RETRY_MS = 100;

/** The replicas to upgrade, and the level to reach. */
interface UpgradeOptions {
  readonly client: Pick<RpcClient, 'call'>;
  readonly service: 'store' | 'lock';
  readonly cluster: ClusterId;
  readonly addresses: readonly Pick<Addr, 'ip' | 'port'>[];
  /** Null selects the highest level that any replica supports, so an older member makes the upgrade fail. */
  readonly level: number | null;
  /** Runs the checks and changes nothing. */
  readonly dry_run: boolean;
}

/** The outcome of an upgrade. `--json` prints it, so its keys must not change. */
export interface UpgradeResult {
  readonly outcome: 'raised' | 'unchanged' | 'possible' | 'refused' | 'incomplete';
  /** The lowest level of any group on any replica that answered; null if none answered. */
  readonly level: number | null;
  readonly target_level: number | null;
  /** The reasons why the upgrade was refused or is incomplete; empty on success. */
  readonly reasons: readonly string[];
}

/** The result of calling every replica once. */
interface Round {
  readonly responses: readonly UpgradeResponse[];
  readonly reasons: readonly string[];
}

/** Checks every member, then raises the level of all Paxos groups. It is safe to repeat after an interruption. */
export async function upgrade(options: UpgradeOptions): Promise<UpgradeResult> {
  const deadline_ms = performance.now() + UPGRADE_TIMEOUT_MS;
  // A request for level 0 only reads each replica's state.
  let round = await callAll(options, 0);
  const target = options.level ?? highest(round.responses.map(({ level_max }) => level_max));
  const result = (outcome: UpgradeResult['outcome'], reasons: readonly string[] = []): UpgradeResult => ({
    outcome,
    level: lowestLevel(round),
    target_level: target,
    reasons,
  });
  const reasons = [...round.reasons, ...(target === null ? [] : levelRefusals(round, target))];
  if (target === null || reasons.length > 0) return result('refused', reasons);
  if (lowestLevel(round) === target) return result('unchanged');
  if (options.dry_run) return result('possible');
  for (;;) {
    round = await callAll(options, target);
    if (round.reasons.length > 0) return result('incomplete', round.reasons);
    if ((lowestLevel(round) ?? 0) >= target) return result('raised');
    if (performance.now() > deadline_ms) {
      return result('incomplete', ['a master is missing, or a node is still catching up']);
    }
    await sleep(RETRY_MS);
  }
}

/**
 * Returns the reasons why `target` cannot be reached. The replicas also reject an unsupported level, but only when they
 * are asked to raise the level. The client checks first, so that a dry run finds the problem and a real run stops before
 * any Paxos group has changed.
 */
function levelRefusals({ responses }: Round, target: number): string[] {
  const reached = Math.max(...responses.flatMap(({ levels }) => levels));
  if (reached > target) return [`the cluster has reached feature level ${reached}, and a level cannot be lowered`];
  const members = responses.map(({ replica, level_max }) => ({ name: `node ${replica}`, level_max }));
  return olderMemberRefusals(members, target);
}

async function callAll(options: UpgradeOptions, level: number): Promise<Round> {
  const request: UpgradeRequest = { level, ...options.cluster };
  const replies = await Promise.all(options.addresses.map((address) => callReplica(options, address, request)));
  const responses = replies.filter((reply) => typeof reply !== 'string');
  const failures = replies.filter((reply) => typeof reply === 'string');
  if (responses.length === 0) return { responses, reasons: failures };
  // Only members have to answer, because a removed replica may still be listed in the configuration.
  const members = new Set(responses.flatMap((answer) => answer.members));
  const unconfirmed = [...members].filter((member) => !responses.some(({ replica }) => replica === member));
  if (unconfirmed.length > 0) {
    return {
      responses,
      reasons: [...failures, `every member must confirm, but node ${unconfirmed.join(', ')} did not`],
    };
  }
  return { responses, reasons: [...new Set(responses.flatMap(({ refusals }) => refusals))] };
}

/** Returns the replica's response, or the reason why the call failed. */
async function callReplica(
  { client, service }: UpgradeOptions,
  { ip, port }: Pick<Addr, 'ip' | 'port'>,
  request: UpgradeRequest,
): Promise<UpgradeResponse | string> {
  const name = formatAddress(ip, port);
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
        return `${name} does not serve topic ${request.topic_id}`;
      case RetCode.ARG:
        return `${name} does not serve ${service} ${request.id}`;
      default:
        return `${name} answered ${retCodeName(reply.result)} (${reply.result})`;
    }
  } catch (error) {
    if (error instanceof PhxError) return `${name} did not answer: ${error.message}`;
    throw error;
  }
}

function lowestLevel({ responses }: Round): number | null {
  return lowest(responses.flatMap(({ levels }) => levels));
}

function lowest(values: readonly number[]): number | null {
  return values.length === 0 ? null : values.reduce((a, b) => Math.min(a, b));
}

function highest(values: readonly number[]): number | null {
  return values.length === 0 ? null : Math.max(...values);
}
