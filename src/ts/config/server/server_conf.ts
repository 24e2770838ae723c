/**
 * This folder reads the server files (`-c`): INI for stores, lock servers and schedulers, and JSON for consumers. All
 * loaders throw PhxError CONFIG with the message `file: key: problem; remedy`.
 *
 * Release 0.1.0 read the INI files by stricter rules: it skipped indented lines and names in another letter case, and
 * ended a value at the first space. A file that worked with that release must keep working after an upgrade, so several
 * settings depend on how that release read them.
 */
import { resolve } from 'node:path';
import {
  type ApiTlsSettings,
  servingHosts,
  type TlsChoices,
  type TlsSettings,
  tlsSettingsOf,
} from '../../common/net/tls_settings.js';
import { PhxError } from '../../errors.js';
import type { Field, ShapeValue } from '../fields.js';
import { type GlobalConfig, readGlobalConfig } from '../global_config.js';
import { type ConfigLocation, type LoadOptions, type Reporter, reporterOf, SILENT_REPORTER } from '../report.js';
import { IniFile, plainLine } from '../syntax/ini.js';
import { parseJson } from '../syntax/json_file.js';
import { readTextFile } from '../syntax/text_file.js';
import { firstById } from '../topic.js';
import { chooseDataFolder, type FolderOwner, folderIdentity } from './existing_data.js';
import { folderOwner } from './own_address.js';
import { chooseGlobalFile, chooseLogFolder, type PathSetting } from './paths.js';
import {
  type COMMON_KEYS,
  type COMMON_SECTIONS,
  CONSUMER_CONF,
  LOCK_CONF,
  LOOPBACK,
  type REPLICA_KEYS,
  SCHEDULER_CONF,
  STORE_CONF,
} from './server_schemas.js';
import type {
  AdminSettings,
  ConsumerConf,
  LockConf,
  ReplicaConf,
  SchedulerConf,
  ServerSettings,
  StoreConf,
} from './server_types.js';

export * from './server_types.js';
export { CONSUMER_CONF, LOCK_CONF, SCHEDULER_CONF, STORE_CONF };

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
  const tls = servingHosts(file.apiTls(own, conf.server.tls), [conf.server.bind_ip, api.host]);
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
    in_flight_items_max: consumer.in_flight_items_max,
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

  #tls(bind_ip: string, listen_ip: string): Pick<ServerSettings, 'tls' | 'plain'> {
    const { TLS } = this.values;
    if (TLS === null) return {};
    const tls = {
      cert_file: TLS.CertFile,
      key_file: TLS.KeyFile,
      ca_file: TLS.CAFile,
      mode: TLS.Mode,
      hosts: [bind_ip],
    };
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
        ...this.#tls(Server.BindIP, listen_ip),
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
