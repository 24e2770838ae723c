import { Counter, Gauge, type Registry } from 'prom-client';
import type { StoreStateMachine } from '../state/state_machine.js';
import type { FindingKind } from './findings.js';
import type { Reconciler } from './reconciler.js';
import { totalsOf } from './report.js';

const KINDS: readonly FindingKind[] = ['delivery', 'handling', 'index', 'divergence', 'replicated'];

/** Registers the reconciliation metrics. */
export function observeReconciliation(registry: Registry, machine: StoreStateMachine, reconciler: Reconciler): void {
  const registers = [registry];
  const findings: Counter<'kind'> = new Counter({
    name: 'phxqueue_store_reconciliation_findings_total',
    help: 'Mismatches between appended and delivered items that this replica has found since it started, by kind',
    labelNames: ['kind'],
    registers,
    collect: () => {
      findings.reset();
      for (const kind of KINDS) findings.labels(kind).inc(reconciler.findings.count(kind));
    },
  });
  const gauge = (name: string, help: string, read: () => number): void => {
    const metric: Gauge = new Gauge({ name, help, registers, collect: () => metric.set(read()) });
  };
  gauge(
    'phxqueue_store_reconciliation_mismatches',
    'Mismatches that masters have found over the life of the store, as known to this replica',
    () => totalsOf(machine.queues()).mismatches,
  );
  gauge(
    'phxqueue_store_reconciliation_unaccounted_items',
    'Items that consumer groups passed without being tracked, because a limit dropped them or tracking was interrupted',
    () => totalsOf(machine.queues()).unaccounted,
  );
  gauge(
    'phxqueue_store_reconciliation_rounds',
    'Reconciliation rounds completed since the start',
    () => reconciler.rounds,
  );
  gauge(
    'phxqueue_store_reconciliation_compared_queues',
    "Queue digests compared with the master's since the start",
    () => machine.audit_results.compared,
  );
}
