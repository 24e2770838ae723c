import type { Replica } from '../paxos/replicated_log.js';
import type { TransportStats } from '../paxos/transport/transport.js';
import type { StoreView } from './host/config/store_view.js';

/** The label for replicas without a configured site. */
const NO_SITE = 'none';

/** Sums the bytes sent to each peer by the peer's site in the current configuration. */
export function sentBySite(
  { sent_bytes_to }: Pick<TransportStats, 'sent_bytes_to'>,
  replicas: readonly Replica[],
  view: Pick<StoreView, 'siteOf'>,
): Map<string, number> {
  const sites = new Map<string, number>();
  for (const replica of replicas) {
    const bytes = sent_bytes_to.get(replica.id);
    if (bytes === undefined) continue;
    const label = view.siteOf(replica);
    const site = label === '' ? NO_SITE : label;
    sites.set(site, (sites.get(site) ?? 0) + bytes);
  }
  return sites;
}
