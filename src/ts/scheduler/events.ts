import { EventChannel } from '../common/diagnostics/event_channel.js';
import type { Round } from './balance.js';

/** The node:diagnostics_channel events of a scheduler. */
export const scheduler_events = {
  /** Published when this scheduler gains or loses leadership. */
  lead: new EventChannel<{ readonly leads: boolean }>('phxqueue:scheduler:lead'),
  /** Published after each balancing round of a topic. */
  round: new EventChannel<Round & { readonly topic_name: string }>('phxqueue:scheduler:round'),
};
