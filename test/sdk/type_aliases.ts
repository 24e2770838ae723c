/** A compile-time check: the build fails if a deprecated type name differs from its replacement. */
import type * as sdk from '../../src/ts/index.js';

type Same<A, B> = [A, B] extends [B, A] ? true : false;
type AllTrue<T extends true[]> = T;

export type AliasChecks = AllTrue<
  [
    Same<sdk.Placement, sdk.EnqueueResult>,
    Same<sdk.LetterFilter, sdk.DeadLetterFilter>,
    Same<sdk.StoredLetter, sdk.StoredDeadLetter>,
    Same<sdk.OpenedLetter, sdk.DeadLetterWithItem>,
  ]
>;
