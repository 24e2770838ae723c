import type { Identity } from '../../gateway/auth/key_routes.js';
import type { Api } from './api.js';

/**
 * The time from which a flag's duration counts, so that a wrong clock on this machine changes nothing. A release before
 * 0.5.0 does not tell its time.
 */
export async function clusterTime(api: Api): Promise<number> {
  const { time } = await api.request<Partial<Identity>>('GET', '/v1/whoami');
  return time === undefined ? Date.now() : Date.parse(time);
}
