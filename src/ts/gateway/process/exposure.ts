import { isLoopback } from '../../common/net/address.js';
import { PhxError } from '../../errors.js';

/** The settings that decide who can reach a port. */
export interface Exposure {
  readonly host: string;
  /** Whether the operator accepts that anyone who can reach the port may use it. */
  readonly insecure: boolean;
}

/**
 * Throws PhxError CONFIG if a port would be open to other machines without protection. `remedy` names the setting that
 * sets `insecure`, such as `--insecure`.
 */
export function checkExposure({ host, insecure }: Exposure, remedy: string): void {
  if (insecure || isLoopback(host)) return;
  const problem = `anyone who can reach ${host} could read and delete messages, because the port has no authentication`;
  throw new PhxError('CONFIG', `${problem}: listen on 127.0.0.1, or accept this with ${remedy}`);
}
