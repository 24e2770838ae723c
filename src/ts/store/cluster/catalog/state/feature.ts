/**
 * This folder implements the catalog: the replicated list of queues, groups, settings and API keys. It lives in Paxos
 * group 0 of one store. A change of a queue is first recorded, then installed in every partition of the queue, and then
 * marked as ready.
 *
 *   kind 10 | version 1 | a CatalogCommand of proto/queue_commands.proto
 */

import { type CatalogCommand, decode, encode, type Init } from '../../../../protocol/messages.js';
import type { ChangeRecords } from '../../../host/changes/records.js';
import type { Feature } from '../../../host/state/feature.js';
import { levelOf } from '../../../queue/stored_levels.js';
import { Catalog } from './state.js';

export const CATALOG_KIND = 10;
/** The Paxos group that holds the catalog. */
export const CATALOG_GROUP = 0;
const VERSION = 1;

/** A catalog command whose body is still encoded. */
export interface EncodedCatalogCommand {
  readonly kind: typeof CATALOG_KIND;
  readonly body: Uint8Array;
}

/** Registers the catalog command, whose result is whether it took effect, and the catalog's snapshot sections. */
export const CATALOG_FEATURE: Feature<{ catalog: Catalog }, EncodedCatalogCommand, { changes: ChangeRecords }> = {
  level: levelOf('named_queues'),
  commands: [
    {
      kind: CATALOG_KIND,
      versions: [VERSION],
      validate: (bytes) => (bytes.length > 2 ? null : 'the CATALOG command has no body'),
      decode: (bytes) => ({ kind: CATALOG_KIND, body: bytes.subarray(2) }),
      apply: ({ body }, { features }) => applyCommand(decode('CatalogCommand', body), features),
    },
  ],
  sections: {
    catalog: ({ features }) => features.catalog.encode(),
    keys: ({ features }) => features.catalog.keys.encode(),
    moves: ({ features }) => features.catalog.moves.encode(),
  },
  decode: (sections) => Catalog.decode(sections.get('catalog'), sections.get('keys'), sections.get('moves')),
};

function applyCommand(
  command: CatalogCommand,
  { catalog, changes }: { catalog: Catalog; changes: ChangeRecords },
): boolean {
  const commands = [command, ...command.following];
  if (command.based_on !== catalog.version) return false;
  if (commands.some(({ change }) => change !== undefined && changes.find(change.key) !== undefined)) return false;
  let has_effect = false;
  for (const each of commands) {
    const { change } = each;
    if (catalog.apply(each) || change !== undefined) has_effect = true;
    if (change === undefined) continue;
    changes.add(change);
  }
  return has_effect;
}

/** Encodes a catalog command. */
export function encodeCatalogCommand(command: Init<CatalogCommand>): Uint8Array[] {
  return [Uint8Array.of(CATALOG_KIND, VERSION), encode('CatalogCommand', command)];
}
