import { assert } from '../../src/ts/errors.js';
import { type AddChecker, checkAddPortably, nativeAddChecker } from '../../src/ts/store/numbered/add/add_check.js';
import type { EngineName } from './command.js';

/** Returns the function with which a store validates Add bodies when it uses this engine. */
export function checkerOf(engine: EngineName): AddChecker {
  if (engine === 'portable') return checkAddPortably;
  const native = nativeAddChecker();
  assert(native !== null, 'the native addon is loaded');
  return native;
}
