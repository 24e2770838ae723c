/** Finds the workflows of a partition. hooks.ts creates them. */
import { Slot } from '../../../queue/feature.js';
import type { Workflows } from './state.js';

/** The place of the workflows in a partition. */
export const WORKFLOWS = new Slot<Workflows>('workflows');

/** The workflows of a partition, or of a group's partition. Null until a command has needed them. */
export function workflowsOf(owner: { readonly features: object } | undefined): Workflows | null {
  return owner === undefined ? null : WORKFLOWS.of(owner);
}
