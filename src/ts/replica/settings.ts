import { isSocketPath } from '../common/net/address.js';
import type { ListenerSettings } from '../common/net/listener_settings.js';
import type { EngineChoice } from '../wal/open.js';

/** The ports and the storage of one replica. They stay the same while it runs. */
export interface ReplicaSettings {
  readonly server: ListenerSettings;
  /** The port for the other replicas, which may be that of `server`. */
  readonly paxos_port: number;
  /** The address of the admin pages, or null for none. Port 0 picks a free one. */
  readonly admin: { readonly ip: string; readonly port: number } | null;
  readonly data_dir: string;
  readonly engine: EngineChoice;
  /** Whether the replica quarantines a damaged log and rejoins its cluster, instead of refusing to start. */
  readonly set_aside_damage: boolean;
  /** Disables syncing, and with it durability. For experiments only. */
  readonly unsafe_no_sync: boolean;
  /** The server file that these settings were read from, if any. Errors name it. */
  readonly file?: string;
}

/** Whether one listener of a replica accepts both RPC and Paxos connections. */
export function sharesPort({ server, paxos_port }: ReplicaSettings): boolean {
  return paxos_port === server.port || isSocketPath(server.listen_ip);
}
