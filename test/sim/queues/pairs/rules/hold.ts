/** A store that is held after a restore starts no work, and lets time take none away. */
import type { Change, Observer } from '../observer.js';

/** Checks a command of a held store. */
export function checkHold({ is_held, command, before, after, leased }: Change, observer: Observer): void {
  if (!is_held) return;
  for (const job of leased) observer.check(false, 'a held store delivers nothing', job);
  const { name = '', run } = command.schedule ?? command.send?.schedule ?? {};
  observer.check(!run?.due_ms, 'a held store runs no schedule', name);
  if (command.tick === undefined) return;
  for (const [name, was] of before) {
    const is = after.get(name);
    const has_expired = was.is_open && is?.status?.outcome === 'expired';
    observer.check(!has_expired, 'no message expires in a held store', was);
    const is_timed = was.status?.waiting_for === 'signal' || was.status?.waiting_for === 'sleep';
    // A tick may finish a replay, which has put a second reference into the backlog.
    const is_replayed = was.copies.slice(1).some(({ position }) => position === was.original?.position);
    observer.check(!is_timed || is_replayed || is?.status?.state !== 'ready', 'no wait times out in a held store', was);
  }
}
