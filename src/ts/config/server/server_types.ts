/** The settings that the loaders in server_conf.ts return. */
import type { ListenerSettings } from '../../common/net/listener_settings.js';
import type { ApiTlsSettings, TlsFiles } from '../../common/net/tls_settings.js';

/** The `[Server]`, `[ServerTimeout]` and `[TLS]` sections of a server file. */
export interface ServerSettings extends ListenerSettings {
  readonly package_name: string;
}

/** The location, level, format and rotation of a server's log. */
export interface LogSettings {
  readonly dir: string;
  /** 0 info, 1 warning, 2 error, 3 fatal. */
  readonly level: number;
  /** Whether to write JSON lines instead of text. */
  readonly json: boolean;
  readonly file_bytes_max: number;
  readonly files_max: number;
}

/** The address of the admin port. Port 0 picks a free one. */
export interface AdminSettings {
  readonly ip: string;
  readonly port: number;
}

/**
 * Selects the write-ahead log's implementation: the Rust addon (`native`), TypeScript (`portable`), or the addon if
 * present (`auto`).
 */
export type EngineChoice = 'auto' | 'native' | 'portable';

/** The server file of a store or lock server. */
export interface ReplicaConf extends SchedulerConf {
  readonly data_dir: string;
  readonly paxos_port: number;
  /** The number of Paxos groups. It must match the data folder and all other replicas, and can never change. */
  readonly groups: number;
  readonly engine: EngineChoice;
  /**
   * Whether the replica moves a damaged write-ahead log out of use (quarantine) and rejoins its cluster, instead of
   * refusing to start.
   */
  readonly set_aside_damage: boolean;
  /** Disables syncing, and with it durability. For experiments only. */
  readonly unsafe_no_sync: boolean;
}

/** The address of a store's HTTP API. Port 0 picks a free one. */
export interface ApiSettings {
  readonly host: string;
  readonly port: number;
  /** Allows plain HTTP beyond loopback. */
  readonly insecure: boolean;
  /** Missing if the API is plain HTTP. */
  readonly tls?: ApiTlsSettings;
  readonly require_keys: boolean;
  readonly behind_tls_proxy: boolean;
}

/** A store's file. */
export interface StoreConf extends ReplicaConf {
  /** Missing if the store serves no HTTP API. */
  readonly api?: ApiSettings;
}

/** A lock server's file. */
export type LockConf = ReplicaConf;

/** The server file of a scheduler. Stores and lock servers have these settings too. */
export interface SchedulerConf {
  readonly file: string;
  readonly server: ServerSettings;
  readonly log: LogSettings;
  readonly admin: AdminSettings | null;
  readonly topic: string;
  readonly global_config_path: string;
}

/** A consumer server's file. */
export interface ConsumerConf {
  readonly file: string;
  /** Identifies the consumer, together with `port`. Nothing listens on this address. */
  readonly ip: string;
  readonly port: number;
  readonly topic: string;
  /** Worker processes: `nproc` of the file, limited by `workers_max`. */
  readonly nproc: number;
  /** `nproc` as written in the file. A C++ consumer serves at most this many queues. */
  readonly cpp_nproc: number;
  readonly lock_path_base: string;
  readonly shm_key_base: number;
  readonly global_config_path: string;
  /** Paths of the handler modules by handle_id. If it is empty, the sample handlers run. */
  readonly handler_modules: Readonly<Record<number, string>>;
  /** How many handlers of one queue run at the same time. */
  readonly handlers_concurrent_max: number;
  /** How many items of one queue may be fetched but not acknowledged. */
  readonly in_flight_items_max: number;
  /**
   * Whether later items with the same ordering key continue when an item fails (`retry`) or wait for that item
   * (`hold`). With `auto`, they wait if the item's pub has no retry queue.
   */
  readonly on_error: 'auto' | 'retry' | 'hold';
  /** Missing if the consumer connects in plain text. */
  readonly tls?: TlsFiles;
  readonly log: LogSettings;
  readonly admin: AdminSettings | null;
}
