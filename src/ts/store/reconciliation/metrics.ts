import { Counter, Gauge, type Registry } from 'prom-client';
import type { StoreStateMachine } from '../state/state_machine.js';
import type { FindingKind } from './findings.js';
import type { Reconciler } from './reconciler.js';
import { totalsOf } from './report.js';

const KINDS: readonly FindingKind[] = ['delivery', 'handling', 'index', 'divergence', 'replicated'];

/** Registers what reconciliation measures. */
export function observeReconciliation(registry: Registry, machine: StoreStateMachine, reconciler: Reconciler): void {
  const registers = [registry];
  const findings: Counter<'kind'> = new Counter({
    name: 'phxqueue_store_reconciliation_findings_total',
    help: 'Differences between what went in and what came out that this replica found since its start, by kind',
    labelNames: ['kind'],
    registers,
    collect: () => {
      findings.reset();
      for (const kind of KINDS) findings.labels(kind).inc(reconciler.findings.count(kind));
    },
  });
  const gauge = (name: string, help: string, read: () => number): void => {
    const made: Gauge = new Gauge({ name, help, registers, collect: () => made.set(read()) });
  };
  gauge(
    'phxqueue_store_reconciliation_mismatches',
    'Differences that masters found over the life of the store, as far as this replica knows',
    () => totalsOf(machine.queues()).mismatches,
  );
  gauge(
    'phxqueue_store_reconciliation_unaccounted_items',
    'Items that went by consumer groups without being followed: let go of by a limit, or across an interruption',
    () => totalsOf(machine.queues()).unaccounted,
  );
  gauge('phxqueue_store_reconciliation_rounds', 'Rounds over all queues since the start', () => reconciler.rounds);
  gauge(
    'phxqueue_store_reconciliation_compared_queues',
    "Comparisons of a queue with the master's since the start",
    () => machine.audit_results.compared,
  );
}
