/** Maps the groups of a person to the API keys whose rights the person gets. */
import type { KeyEntry } from '../../../protocol/messages.js';
import { stateOfKey } from '../../../protocol/queues/keys.js';
import type { OidcSettings } from './settings.js';
import { type IdToken, type NoGroups, quoted, TokenRefusal } from './token.js';

/** Returns the names of a person's keys, in the order of the roles. Throws TokenRefusal if there is none. */
export function keyNamesOf({ person, groups }: IdToken, { roles, groups_claim }: OidcSettings): string[] {
  const refusal = (kind: string, reason: string): TokenRefusal =>
    new TokenRefusal(kind, `the account ${quoted(person.email ?? person.subject)} has no role: ${reason}`, 'forbidden');
  if (typeof groups === 'string') throw refusal('no_groups', explain(groups, groups_claim));
  const names = [...roles].flatMap(([group, key_names]) => (groups.includes(group) ? key_names : []));
  if (names.length > 0) return [...new Set(names)];
  throw refusal('no_role', `the token has no mapped group: no --oidc-role names one of ${quoted(groups)}`);
}

function explain(reason: NoGroups, groups_claim: string): string {
  const claim = `claim ${quoted(groups_claim)}`;
  switch (reason) {
    case 'missing':
      return `the token has no ${claim}, and so no mapped group: make the provider add it, or set --oidc-groups-claim`;
    case 'elsewhere':
      return (
        `the provider has left the ${claim} out of the token, as Entra ID does for a person in over 200 groups: ` +
        'make it list only the groups that are assigned to this application'
      );
    case 'unverified':
      return 'the token does not mark its e-mail address as verified, so the address gives no role: verify it at the provider';
  }
}

/** Returns the active keys with these names. A name has at most one, beside any number of revoked ones. */
export function activeKeys(names: readonly string[], keys: readonly KeyEntry[], now_ms: number): KeyEntry[] {
  return names.flatMap((name) => keys.find((key) => key.name === name && stateOfKey(key, now_ms) === 'active') ?? []);
}

/** Makes the refusal of a person none of whose keys is active. */
export function noActiveKey(names: readonly string[]): TokenRefusal {
  const reason = `the token's groups are mapped to the API keys ${quoted(names)}, which are missing, revoked or expired`;
  return new TokenRefusal('no_key', reason, 'forbidden');
}
