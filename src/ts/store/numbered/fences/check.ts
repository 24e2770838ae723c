/**
 * The fence check of a Get. A consumer sends the version of the queue's lock that it holds as a fencing token. A token
 * higher than the stored one is replicated before the Get is answered, and from then on lower tokens are refused.
 * Consumers of the C++ original send neither a token nor a process id, even when they hold the lock, so their Gets are
 * never fenced.
 */
import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { GetRequest } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { proposalRefusal, type Refusal, refusal } from '../../../replica/leadership/mastership.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import { encodeFence } from './command.js';
import { FENCES_FEATURE } from './feature.js';

type FencedRequest = Pick<GetRequest, 'queue_id' | 'consumer_group_id' | 'fence_token' | 'process_id'>;

/** Refuses a Get whose token is lower than the stored one. Returns null if the Get may be served. */
export function checkFence(request: FencedRequest, machine: StoreStateMachine, groups: number): Refusal | null {
  const { queue_id, consumer_group_id, fence_token, process_id } = request;
  if (fence_token === 0n && process_id === 0n) return null;
  const stored = machine.features(groupOfQueue(queue_id, groups)).fences.tokenOf(queue_id, consumer_group_id);
  return Number(fence_token) >= stored ? null : refusal(RetCode.ACQUIRE_LOCK_FAIL);
}

/** Like `checkFence`, but also replicates a token that is higher than the stored one. */
export async function passFence(
  request: FencedRequest,
  log: ReplicatedLog,
  machine: StoreStateMachine,
  checkMaster: () => Refusal | null,
): Promise<Refusal | null> {
  const { queue_id, consumer_group_id: consumer_group, fence_token } = request;
  if (fence_token > BigInt(Number.MAX_SAFE_INTEGER)) return refusal(RetCode.ARG);
  const refused = checkFence(request, machine, log.groups);
  if (refused !== null) return refused;
  const group = groupOfQueue(queue_id, log.groups);
  const token = Number(fence_token);
  // Proposing token 0 would remove the fence.
  if (token === 0 || token === machine.features(group).fences.tokenOf(queue_id, consumer_group)) return null;
  try {
    await log.propose(group, encodeFence([{ queue_id, consumer_group, token }]), FENCES_FEATURE.level);
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    return proposalRefusal(error, checkMaster);
  }
  return checkFence(request, machine, log.groups);
}
