/** What an RPC server does, as it happens: a channel of node:diagnostics_channel. */
import { EventChannel } from '../common/event_channel.js';

export const rpc_events = {
  /** A request was answered: `path` names service and method. The time holds what a Get waited for items. */
  answer: new EventChannel<{ readonly path: string; readonly ret: number; readonly elapsed_ms: number }>(
    'phxqueue:rpc:answer',
  ),
};
