import type { CheckpointOptions } from '../../../paxos/checkpoint/checkpointer.js';
import type { Replica } from '../../../paxos/replicated_log.js';
import type { MastershipRules } from '../../../replica/leadership/preferred_leader.js';
import type { ReloadState } from '../../../replica/status.js';
import { ConfiguredView } from './configured_view.js';
import { checkpointOptions, leaderRules } from './paxos_options.js';
import { type QueueView, queueView } from './queue_view.js';
import type { OpenSettings, SettingsSource, StoreIds, StoreSettings, StoreTuning } from './settings.js';
import type { StoreView } from './store_view.js';

/** Options of {@link StoreConfiguration}. */
export interface StoreConfigurationOptions {
  readonly openSettings: OpenSettings;
  readonly ids: StoreIds;
  readonly groups: number;
  /** Called after a change has taken effect. */
  readonly onChange: () => void;
}

/** One version of the settings, and what is derived from it. */
interface Version {
  readonly settings: StoreSettings;
  readonly view: StoreView;
  readonly mastership: MastershipRules;
  /** It lists every partition of every pub, so it is built only when it is needed. */
  queue_view?: QueueView;
}

/** The live configuration of a store. It reads the settings again after each change of their source. */
export class StoreConfiguration {
  readonly #options: StoreConfigurationOptions;
  readonly #source: SettingsSource;
  readonly #started_ms = Date.now();
  #current: Version;

  constructor(options: StoreConfigurationOptions) {
    this.#options = options;
    this.#source = options.openSettings(() => {
      this.#current = this.#read();
      options.onChange();
    });
    this.#current = this.#read();
  }

  get settings(): StoreSettings {
    return this.#current.settings;
  }

  get tuning(): StoreTuning {
    return this.settings.tuning;
  }

  get view(): StoreView {
    return this.#current.view;
  }

  /** The settings that named queues use. */
  get queue_view(): QueueView {
    const current = this.#current;
    current.queue_view ??= queueView(current.settings, current.view);
    return current.queue_view;
  }

  /** The members of the store, as Paxos knows them. */
  get replicas(): readonly Replica[] {
    return this.settings.members.map(({ id, host, paxos_port }) => ({ id, host, paxos_port }));
  }

  get mastership(): MastershipRules {
    return this.#current.mastership;
  }

  get reloads(): ReloadState {
    return (
      this.#source.reloads?.() ?? { loaded_at_ms: this.#started_ms, reloads: 0, reload_failures: 0, refused: null }
    );
  }

  /** Returns checkpoint options whose `retained_instances_max` follows changes. */
  liveCheckpointOptions(): CheckpointOptions {
    const current = (): CheckpointOptions => checkpointOptions(this.tuning, this.#options.groups);
    return {
      ...current(),
      get retained_instances_max() {
        return current().retained_instances_max;
      },
    };
  }

  close(): void {
    this.#source.close?.();
  }

  #read(): Version {
    const { ids, groups } = this.#options;
    const settings = this.#source.read();
    return { settings, view: new ConfiguredView(ids, settings), mastership: leaderRules(settings, groups) };
  }
}
