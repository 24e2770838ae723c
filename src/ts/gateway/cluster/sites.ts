/** Warns of the stores that the loss of one site would stop. */
import type { NodeJson } from './schemas.js';

/** Returns one sentence for each store in which one site has at least half of the voters. */
export function siteWarnings(nodes: readonly NodeJson[]): string[] {
  const voters = nodes.filter(({ role }) => role === 'voter' || role === 'unknown');
  return [...new Set(voters.map(({ store_id }) => store_id))].flatMap((store_id) => {
    const sites = voters.filter((node) => node.store_id === store_id).map(({ site }) => site);
    return [...new Set(sites)].flatMap((site) => {
      const count = sites.filter((each) => each === site).length;
      if (site === null || 2 * count < sites.length) return [];
      const part = `${2 * count > sites.length ? 'a majority' : 'half'} of store ${store_id}`;
      return `Site ${site} holds ${part} (${count} of ${sites.length} nodes), so the store stops if that site fails.`;
    });
  });
}
