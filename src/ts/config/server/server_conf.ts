/**
 * This folder reads the server files (`-c`): INI for stores, lock servers and schedulers, and JSON for consumers. All
 * loaders throw PhxError CONFIG with the message `file: key: problem; remedy`.
 *
 * Release 0.1.0 read the INI files by stricter rules: it skipped indented lines and names in another letter case, and
 * ended a value at the first space. A file that worked with that release must keep working after an upgrade, so several
 * settings depend on how that release read them.
 */
import { resolve } from 'node:path';
import { isSocketPath } from '../../common/net/address.js';
import {
  API_TLS_MODES,
  type ApiTlsSettings,
  TLS_MODES,
  type TlsChoices,
  type TlsFiles,
  type TlsSettings,
  tlsSettingsOf,
} from '../../common/net/tls_settings.js';
import { PhxError } from '../../errors.js';
import {
  address,
  choice,
  duration,
  type Field,
  flag,
  host,
  int32,
  list,
  message,
  name,
  namedNumber,
  optional,
  port,
  rawText,
  required,
  type ShapeValue,
  size,
  text,
} from '../fields.js';
import { type GlobalConfig, readGlobalConfig } from '../global_config.js';
import { type ConfigLocation, type LoadOptions, type Reporter, reporterOf, SILENT_REPORTER } from '../report.js';
import { IniFile, plainLine } from '../syntax/ini.js';
import { parseJson } from '../syntax/json_file.js';
import { readTextFile } from '../syntax/text_file.js';
import { firstById } from '../topic.js';
import { chooseDataFolder, type FolderOwner, folderIdentity } from './existing_data.js';
import { folderOwner } from './own_address.js';
import { chooseGlobalFile, chooseLogFolder, type PathSetting } from './paths.js';

/** The address and limits of a server's RPC listener. */
export interface ServerSettings {
  /** The address that identifies this server in the topic files. */
  readonly bind_ip: string;
  readonly port: number;
  /**
   * The address to listen on, for clients and for the other replicas. Defaults to `bind_ip`. A replica without peers
   * may give the absolute path of a Unix socket, and then opens no TCP port.
   */
  readonly listen_ip: string;
  readonly package_name: string;
  readonly connections_max: number;
  /** Maximum number of requests in flight. */
  readonly requests_max: number;
  /** How long a connection may stay idle or a request may take to arrive. */
  readonly socket_timeout_ms: number;
  /** Mutual TLS on the server's ports and on its connections to other servers. By default they use plain text. */
  readonly tls?: TlsSettings | undefined;
  /** A second, unencrypted RPC port for C++ clients, which refuses the operator methods. By default there is none. */
  readonly plain?: { readonly host: string; readonly port: number };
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
  /**
   * Set if release 0.1.0 skipped the `[Admin]` section, so that the address was never tried. The server then starts
   * even if it cannot listen on this address.
   */
  readonly optional?: boolean;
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
  /**
   * The number of Paxos groups that release 0.1.0 read from this file. Set only if it differs from `groups` and the
   * data folder is empty. The replica then asks its peers which number applies.
   */
  readonly previous_groups?: number;
  readonly engine: EngineChoice;
  /**
   * Whether the replica moves a damaged write-ahead log out of use (quarantine) and rejoins its cluster, instead of
   * refusing to start.
   */
  readonly set_aside_damage: boolean;
  /** Disables syncing, and with it durability. For experiments only. */
  readonly unsafe_no_sync: boolean;
}

/** Whether one listener of a replica accepts both RPC and Paxos connections. */
export function sharesPort({ server, paxos_port }: ReplicaConf): boolean {
  return paxos_port === server.port || isSocketPath(server.listen_ip);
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
  /**
   * Whether later items with the same ordering key continue when an item fails (`retry`) or wait for that item
   * (`hold`).
   */
  readonly on_error: 'retry' | 'hold';
  /** Missing if the consumer connects in plain text. */
  readonly tls?: TlsFiles;
  readonly log: LogSettings;
  readonly admin: AdminSettings | null;
}

const LOOPBACK = '127.0.0.1';
/** The keys of a server file that stand for the TLS flags. */
const TLS_KEYS = {
  tls_cert: 'TLS.CertFile',
  tls_key: 'TLS.KeyFile',
  tls_ca: 'TLS.CAFile',
  tls_mode: 'TLS.Mode',
  api_tls_cert: 'Api.CertFile',
  api_tls_key: 'Api.KeyFile',
  api_tls_mode: 'Api.TLSMode',
};
const LOG_LEVEL = namedNumber(0, [['info', 'debug', 'trace'], ['warning', 'warn'], ['error'], ['fatal']]);
const LOG_BYTES_MAX = size('bytes', 64 * 1024 * 1024, { min: 4096 });
const LOG_FILES_MAX = int32(10, { min: 1, max: 10_000 });

// Three defaults differ from the C++ original (LogDir ~/log, LogLevel 3, SocketTimeoutMS 30000). Here the log goes to
// ./log at level info, so that a new user sees what the server does. The idle timeout is longer because a C++ producer
// sends an Add twice if the server closes a connection just as the producer uses it.
const COMMON_SECTIONS = {
  Server: message({
    BindIP: required(address(), 'add the address under which the other files list this server'),
    Port: required(port(), 'add the port under which the other files list this server'),
    ListenIP: host(),
    PackageName: text(),
    MaxThreads: int32(20),
    IOThreadCount: int32(3),
    WorkerUThreadCount: int32(0),
    WorkerUThreadStackSize: size('bytes', 65_536),
    MaxConnections: int32(800_000, { min: 1 }),
    MaxQueueLength: int32(20_480, { min: 1 }),
    FastRejectThresholdMS: duration('ms', 20),
    FastRejectAdjustRate: int32(5),
  }),
  ServerTimeout: message({ SocketTimeoutMS: duration('ms', 120_000, { min: 1 }) }),
  Log: message({
    LogDir: rawText('log'),
    LogLevel: LOG_LEVEL,
    Json: flag(0),
    MaxFileBytes: LOG_BYTES_MAX,
    MaxFiles: LOG_FILES_MAX,
  }),
  TLS: optional(
    message({
      CertFile: name('add the path of this server’s certificate', rawText()),
      KeyFile: name('add the path of the certificate’s private key', rawText()),
      CAFile: name('add the path of the trusted certificate authorities', rawText()),
      Mode: choice(TLS_MODES, 'require'),
      PlainIP: host(),
      PlainPort: optional(port()),
    }),
  ),
  Admin: optional(
    message({ IP: address(LOOPBACK), Port: required(port({ min: 0 }), 'add it, 0 takes any free port') }),
  ),
};

const COMMON_KEYS = {
  Topic: name('name a topic of the global configuration file'),
  PhxQueueGlobalConfigPath: name('add the path of the global configuration file', rawText()),
};
const REPLICA_KEYS = {
  ...COMMON_KEYS,
  DataDirPath: name('add the folder for this server’s data', rawText()),
  PaxosPort: required(port(), 'add the port for the other replicas'),
  Engine: choice(['auto', 'native', 'portable'], 'auto'),
  SetAsideDamage: flag(1),
  UnsafeNoSync: flag(0),
};
const GROUPS = int32(100, { min: 1, max: 10_000 });

/** Schema of a store's server file. */
export const STORE_CONF = message({
  ...COMMON_SECTIONS,
  Store: message({ ...REPLICA_KEYS, NPaxosIOThread: int32(3), NGroup: GROUPS }),
  Api: optional(
    message({
      IP: host(),
      Port: required(port({ min: 0 }), 'add it, 0 takes any free port'),
      RequireKeys: flag(0),
      BehindTlsProxy: flag(0),
      Insecure: flag(0),
      CertFile: rawText(),
      KeyFile: rawText(),
      TLSMode: optional(choice(API_TLS_MODES, 'require')),
    }),
  ),
});
/** Schema of a lock server's file. */
export const LOCK_CONF = message({
  ...COMMON_SECTIONS,
  Lock: message({ ...REPLICA_KEYS, NrPaxosIOThread: int32(3), NrGroup: GROUPS }),
});
/** Schema of a scheduler's server file. */
export const SCHEDULER_CONF = message({ ...COMMON_SECTIONS, Scheduler: message(COMMON_KEYS) });

/** Schema of a consumer's server file. */
export const CONSUMER_CONF = message({
  consumer: message({
    ip: required(address(), 'add the address under which the consumers’ file lists this one'),
    port: required(port(), 'add the port under which the consumers’ file lists this one'),
    topic: name('name a topic of the global configuration file'),
    // The C++ default is 0, with which a consumer consumes nothing.
    nproc: optional(int32(1, { min: 1, max: 1000 })),
    // Caps `nproc`. A C++ consumer needs a large `nproc`, one process per queue, and ignores this key. This project's
    // consumer needs few workers, so the cap lets the two programs share one file.
    workers_max: int32(1000, { min: 1, max: 1000 }),
    proc_pid_path: text(),
    lock_path_base: text(),
    phxqueue_global_config_path: name('add the path of the global configuration file', rawText()),
    shm_key_base: int32(14_335),
    handlers: list(
      message({
        handle_id: required(int32(0, { min: -0x8000_0000 })),
        module: name('add the path of the module that exports the handler'),
      }),
    ),
    handlers_concurrent_max: int32(100, { min: 1 }),
    on_error: choice(['retry', 'hold'], 'retry'),
  }),
  log: message({
    path: rawText('log'),
    level: LOG_LEVEL,
    json: flag(0),
    max_file_bytes: LOG_BYTES_MAX,
    max_files: LOG_FILES_MAX,
  }),
  tls: optional(
    message({
      cert_file: name('add the path of this consumer’s certificate', rawText()),
      key_file: name('add the path of the certificate’s private key', rawText()),
      ca_file: name('add the path of the trusted certificate authorities', rawText()),
    }),
  ),
  admin: optional(
    message({ ip: address(LOOPBACK), port: required(port({ min: 0 }), 'add it, 0 takes any free port') }),
  ),
});

/** Reads a store's file. */
export function loadStoreConf(path: string, options: LoadOptions = {}): StoreConf {
  const file = new ServerFile(path, STORE_CONF, 'Store', options);
  file.requireForCpp('Store.NPaxosIOThread');
  const { Store, Api } = file.values;
  const conf = file.replica(Store, 'Store.NGroup', Store.NGroup);
  if (Api === null) return conf;
  const keys = { require_keys: Api.RequireKeys === 1, behind_tls_proxy: Api.BehindTlsProxy === 1 };
  const api = { host: Api.IP || LOOPBACK, port: Api.Port, insecure: Api.Insecure === 1, ...keys };
  const own = { api_tls_cert: Api.CertFile, api_tls_key: Api.KeyFile, api_tls_mode: Api.TLSMode ?? undefined };
  const tls = file.apiTls(own, conf.server.tls);
  return { ...conf, api: tls === undefined ? api : { tls, ...api } };
}

/** Reads a lock server's file. */
export function loadLockConf(path: string, options: LoadOptions = {}): LockConf {
  const file = new ServerFile(path, LOCK_CONF, 'Lock', options);
  file.requireForCpp('Lock.NrGroup');
  return file.replica(file.values.Lock, 'Lock.NrGroup', file.values.Lock.NrGroup);
}

/** Reads a scheduler's file. */
export function loadSchedulerConf(path: string, options: LoadOptions = {}): SchedulerConf {
  const file = new ServerFile(path, SCHEDULER_CONF, 'Scheduler', options);
  return file.scheduler(file.values.Scheduler);
}

/** Reads a consumer server's file. */
export function loadConsumerConf(path: string, options: LoadOptions = {}): ConsumerConf {
  const report = reporterOf(options);
  const content = readTextFile(path, options.base, report);
  const raw = content === null ? undefined : parseJson(content, path, report);
  const pathSetting = (key: string, written: string): PathSetting => {
    return { file: path, key, report, base: options.base ?? '.', written, previous: written };
  };
  const { consumer, log, tls, admin } = CONSUMER_CONF.read(raw, { file: path, key: '', report });
  return {
    file: path,
    ip: consumer.ip,
    port: consumer.port,
    topic: consumer.topic,
    nproc: Math.min(consumer.nproc ?? 1, consumer.workers_max),
    cpp_nproc: consumer.nproc ?? 0,
    lock_path_base: consumer.lock_path_base,
    shm_key_base: consumer.shm_key_base,
    handler_modules: modulesOf(consumer.handlers, { file: path, key: 'consumer.handlers' }, report),
    handlers_concurrent_max: consumer.handlers_concurrent_max,
    on_error: consumer.on_error,
    ...(tls === null ? {} : { tls }),
    global_config_path: chooseGlobalFile(
      pathSetting('consumer.phxqueue_global_config_path', consumer.phxqueue_global_config_path),
    ),
    log: {
      dir: chooseLogFolder(pathSetting('log.path', log.path)),
      level: log.level,
      json: log.json === 1,
      file_bytes_max: log.max_file_bytes,
      files_max: log.max_files,
    },
    admin,
  };
}

function modulesOf(
  handlers: readonly { readonly handle_id: number; readonly module: string }[],
  location: ConfigLocation,
  report: Reporter,
): Readonly<Record<number, string>> {
  const by_id = firstById(handlers, ({ handle_id }) => handle_id, location, report);
  return Object.fromEntries([...by_id].map(([handle_id, { module }]) => [handle_id, module]));
}

type CommonSections = ShapeValue<typeof COMMON_SECTIONS>;

/**
 * A server's INI file. Where release 0.1.0 parsed a key differently, this class decides which value applies: an upgrade
 * must not move the data, change the address or disable syncing.
 */
class ServerFile<T extends CommonSections> {
  readonly values: T;
  readonly #path: string;
  readonly #section: 'Store' | 'Lock' | 'Scheduler';
  readonly #base: string;
  readonly #report: Reporter;
  readonly #ini: IniFile<T>;

  constructor(path: string, schema: Field<T>, section: 'Store' | 'Lock' | 'Scheduler', options: LoadOptions) {
    this.#path = path;
    this.#section = section;
    this.#base = options.base ?? '.';
    this.#report = reporterOf(options);
    this.#ini = new IniFile(readTextFile(path, options.base, this.#report) ?? '', path, schema, this.#report);
    this.values = this.#ini.values;
    this.requireForCpp('Server.PackageName');
    // PackageName has no effect, so drop the warning that release 0.1.0 parsed it differently.
    this.#ini.takeChange('Server.PackageName');
  }

  /** Reports the absence of a key that only the C++ original requires. */
  requireForCpp(key: string): void {
    if (!this.#ini.has(key)) this.#report.cppProblem?.({ file: this.#path, key }, 'missing', 'add it');
  }

  scheduler(keys: ShapeValue<typeof COMMON_KEYS>): SchedulerConf {
    const conf = this.#common(keys);
    this.#ini.reportChanges();
    return conf;
  }

  replica(keys: ShapeValue<typeof REPLICA_KEYS>, groups_key: string, groups: number): ReplicaConf {
    const common = this.#common(keys);
    const owner = (): FolderOwner | null => {
      const files = this.#global(common.global_config_path).topicByName(common.topic);
      const service = this.#section === 'Store' ? 'store' : 'lock';
      return files === undefined ? null : folderOwner(files, service, common.server.bind_ip, common.server.port);
    };
    const folder = this.#pathSetting(`${this.#section}.DataDirPath`, keys.DataDirPath);
    const data_dir = keys.DataDirPath === '' ? '' : chooseDataFolder(folder, owner);
    const needs_addon = keys.Engine === 'native' && this.#keepSkipped('Engine', 'could stop the server from starting');
    const no_sync = keys.UnsafeNoSync === 1 && !this.#keepSkipped('UnsafeNoSync', 'would give up durability');
    const conf: ReplicaConf = {
      data_dir,
      paxos_port: keys.PaxosPort,
      engine: needs_addon ? 'auto' : keys.Engine,
      set_aside_damage: keys.SetAsideDamage === 1,
      unsafe_no_sync: no_sync,
      ...this.#groups(groups_key, groups, data_dir),
      ...common,
    };
    this.#ini.reportChanges();
    return conf;
  }

  /** Combines the TLS keys of the `[Api]` section with the `[TLS]` section, whose certificate is the default. */
  apiTls(own: TlsChoices, tls: TlsSettings | undefined): ApiTlsSettings | undefined {
    const shared = { tls_cert: tls?.cert_file, tls_key: tls?.key_file, tls_ca: tls?.ca_file, tls_mode: tls?.mode };
    try {
      return tlsSettingsOf({ ...shared, ...own }, false, TLS_KEYS).api_tls;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      this.#report.error({ file: this.#path, key: 'Api' }, error.message, 'add it');
      return undefined;
    }
  }

  #tls(listen_ip: string): Pick<ServerSettings, 'tls' | 'plain'> {
    const { TLS } = this.values;
    if (TLS === null) return {};
    const tls = { cert_file: TLS.CertFile, key_file: TLS.KeyFile, ca_file: TLS.CAFile, mode: TLS.Mode };
    return TLS.PlainPort === null ? { tls } : { tls, plain: { host: TLS.PlainIP || listen_ip, port: TLS.PlainPort } };
  }

  #common(keys: ShapeValue<typeof COMMON_KEYS>): SchedulerConf {
    const { Server, ServerTimeout, Log } = this.values;
    const global_key = `${this.#section}.PhxQueueGlobalConfigPath`;
    const global_config_path = chooseGlobalFile(this.#pathSetting(global_key, keys.PhxQueueGlobalConfigPath));
    const listens_elsewhere =
      ![Server.BindIP, ''].includes(Server.ListenIP) &&
      !this.#keepSkipped('ListenIP', 'would change the address that the server listens on', 'Server');
    const listen_ip = listens_elsewhere ? Server.ListenIP : Server.BindIP;
    return {
      file: this.#path,
      topic: this.#topic(keys.Topic, global_config_path),
      global_config_path,
      server: {
        bind_ip: Server.BindIP,
        port: Server.Port,
        listen_ip,
        package_name: Server.PackageName,
        connections_max: Server.MaxConnections,
        requests_max: Server.MaxQueueLength,
        socket_timeout_ms: ServerTimeout.SocketTimeoutMS,
        ...this.#tls(listen_ip),
      },
      log: {
        dir: chooseLogFolder(this.#pathSetting('Log.LogDir', Log.LogDir)),
        level: Log.LogLevel,
        json: Log.Json === 1,
        file_bytes_max: Log.MaxFileBytes,
        files_max: Log.MaxFiles,
      },
      admin: this.#admin(),
    };
  }

  #admin(): AdminSettings | null {
    const { Admin } = this.values;
    if (Admin === null) return null;
    const admin = { ip: Admin.IP, port: Admin.Port };
    if (!this.#ini.wasSkipped('Admin.Port')) {
      const moves = this.#keepSkipped('IP', 'would change the address of the admin port', 'Admin');
      return moves ? { ip: LOOPBACK, port: Admin.Port } : admin;
    }
    return this.#ini.worked_before ? { optional: true, ...admin } : admin;
  }

  /**
   * Chooses the topic. Release 0.1.0 read only the first word of the value. If that word names a topic, the server
   * keeps serving that topic, because switching would abandon its queues.
   */
  #topic(written: string, global_config_path: string): string {
    const change = this.#ini.takeChange(`${this.#section}.Topic`);
    const previous = change?.previous_text;
    if (change === undefined || previous === undefined) return written;
    if (this.#global(global_config_path).topicByName(previous) === undefined) return written;
    const problem = `topic "${previous}" is used instead of "${written}", as in release 0.1.0`;
    this.#report.strictError(change.location, problem, 'start a comment with #, or put the name in quotes');
    return previous;
  }

  /**
   * Chooses between the number of Paxos groups as written and as release 0.1.0 read it. A cluster can never change that
   * number, so the number that release 0.1.0 read stays in use if the data folder records it.
   */
  #groups(key: string, written: number, data_dir: string): Pick<ReplicaConf, 'groups' | 'previous_groups'> {
    const change = this.#ini.takeChange(key);
    if (change === undefined) return { groups: written };
    const previous = Number(change.previous);
    const recorded = folderIdentity(resolve(this.#base, data_dir))?.groups;
    if (recorded !== previous) {
      this.#ini.reportChange(change);
      return recorded === undefined ? { groups: written, previous_groups: previous } : { groups: written };
    }
    const problem = `${written} is not used: release 0.1.0 skipped this line, and the data folder has ${previous} Paxos groups`;
    this.#report.strictError(change.location, problem, `write ${plainLine(key, previous)}`);
    return { groups: previous };
  }

  /**
   * Returns true, and reports the key, if release 0.1.0 could run with this file but skipped the key's line. The caller
   * then ignores the key too, because applying it on an upgrade would have the effect that `risk` describes.
   */
  #keepSkipped(name: string, risk: string, section: string = this.#section): boolean {
    const key = `${section}.${name}`;
    const change = this.#ini.worked_before && this.#ini.wasSkipped(key) ? this.#ini.takeChange(key) : undefined;
    if (change === undefined) return false;
    const problem = `${JSON.stringify(change.value)} is not used: release 0.1.0 skipped this line, and it ${risk}`;
    this.#report.strictError(change.location, problem, `to use it, write ${plainLine(key, change.value)}`);
    return true;
  }

  #pathSetting(key: string, written: string): PathSetting {
    const previous = String(this.#ini.takeChange(key)?.previous ?? written);
    return { file: this.#path, key, report: this.#report, base: this.#base, written, previous };
  }

  /**
   * Reads the global configuration and ignores its problems, because the server reports them later, when it loads that
   * configuration for use.
   */
  #global(path: string): GlobalConfig {
    return readGlobalConfig(path, { base: this.#base }, SILENT_REPORTER);
  }
}
