import { Counter, Gauge, type Registry } from 'prom-client';

/** The reload statistics of a server's configuration. */
export interface ConfigStats {
  /** When the active configuration was loaded, in Unix milliseconds. */
  readonly loaded_at_ms: number;
  readonly reloads: number;
  readonly reload_failures: number;
}

/** Registers the configuration metrics. `stats` is called on each scrape. */
export function configMetrics(registry: Registry, stats: () => ConfigStats): void {
  const registers = [registry];
  new Gauge({
    name: 'phxqueue_config_loaded_timestamp_seconds',
    help: 'Unix time at which the active configuration was loaded',
    registers,
    collect() {
      this.set(stats().loaded_at_ms / 1_000);
    },
  });
  for (const [key, help] of [
    ['reloads', 'Configuration reloads that were applied'],
    ['reload_failures', 'Configuration reloads that were refused, leaving the previous configuration active'],
  ] as const) {
    new Counter({
      name: `phxqueue_config_${key}_total`,
      help,
      registers,
      collect() {
        this.reset();
        this.inc(stats()[key]);
      },
    });
  }
}
