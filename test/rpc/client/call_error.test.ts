import test from 'ava';
import { CallError, EnqueueError, LockError, RetCode } from '../../../src/ts/index.js';

for (const ErrorClass of [EnqueueError, LockError]) {
  test(`${ErrorClass.name} is a CallError whose transient flag equals the deprecated passing flag`, (t) => {
    const cases: readonly (readonly [CallError, boolean])[] = [
      [new ErrorClass(RetCode.NO_MASTER, 'failed'), true],
      [new ErrorClass(RetCode.SYS, 'failed', { code: 'RPC_CONNECT' }), true],
      [new ErrorClass(RetCode.NO_MASTER, 'failed', { outcome_unknown: true }), false],
      [new ErrorClass(RetCode.SIZE_TOO_LARGE, 'failed'), false],
    ];
    for (const [error, transient] of cases) {
      t.true(error instanceof CallError);
      t.deepEqual([error.transient, error.passing], [transient, transient], error.code);
    }
  });
}
