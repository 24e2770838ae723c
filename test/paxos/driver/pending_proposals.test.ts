import test from 'ava';
import { PendingProposals, refusalError } from '../../../src/ts/paxos/driver/pending_proposals.js';

test('settles each proposal once, with its result, a refusal or a timeout', async (t) => {
  const ended: string[] = [];
  const proposals = new PendingProposals({ proposalEnded: (group, result) => ended.push(`${group} ${result}`) });
  const [applied, refused, timed_out, other] = [
    proposals.add(0).applied,
    proposals.add(0).applied,
    proposals.add(0).applied,
    proposals.add(1).applied,
  ];
  proposals.resolve(1, { instance: 7, result: 'done' });
  proposals.refuse(2, 'NOT_MASTER');
  proposals.rejectGroup(0, refusalError('PROPOSE_TIMEOUT'));
  proposals.resolve(3, { instance: 8, result: 'too late' });
  proposals.rejectAll(refusalError('NO_MASTER'));
  t.deepEqual(await applied, { instance: 7, result: 'done' });
  await t.throwsAsync(refused, { code: 'NOT_MASTER' });
  await t.throwsAsync(timed_out, { code: 'PROPOSE_TIMEOUT' });
  await t.throwsAsync(other, { code: 'NO_MASTER' }, 'rejectGroup leaves other groups alone');
  t.deepEqual(ended, ['0 OK', '0 NOT_MASTER', '0 PROPOSE_TIMEOUT', '1 NO_MASTER']);
});
