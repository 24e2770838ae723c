/** What a scheduler does, as it happens: channels of node:diagnostics_channel. */
import { EventChannel } from '../common/event_channel.js';
import type { Round } from './balance.js';

export const scheduler_events = {
  /** This scheduler leads from now on, or does no more. */
  lead: new EventChannel<{ readonly leads: boolean }>('phxqueue:scheduler:lead'),
  /** The consumers of a topic were looked at: who died, who is back, how many of the others have another weight. */
  round: new EventChannel<Round & { readonly topic_name: string }>('phxqueue:scheduler:round'),
};
