/** Loads data for a view and keeps it current. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { request } from './api.js';
import { SharedState, useShared } from './shared_state.js';

/** The pause between the end of one request and the start of the next. */
export const POLL_MS = 2_000;
/** The pause for data that changes slowly, or that costs the server more. */
export const SLOW_POLL_MS = 10_000;

/** Data that depends on an input loads once the user has stopped typing for this long. */
export const TYPING_PAUSE_MS = 300;

const revision = new SharedState(0);

/** The last successful result, and the error if the last attempt failed. Both are undefined while it first loads. */
export interface Resource<Data> {
  readonly data?: Data | undefined;
  readonly error?: Error | undefined;
}

/** Options of {@link useResource}. */
export interface ResourceOptions {
  /**
   * Null loads only once, and after each `reloadAll`.
   * @default POLL_MS
   */
  readonly poll_ms?: number | null;
  /**
   * Keeps the old data on screen while another name loads.
   * @default false
   */
  readonly keeps_data?: boolean;
}

/** Makes every resource on the page load again. */
export function reloadAll(): void {
  revision.set(revision.value + 1);
}

/** A number that changes with each `reloadAll`. */
export function useRevision(): number {
  return useShared(revision);
}

/** Calls `load` whenever `name` changes, and polls while the tab is visible. A null name loads nothing. */
export function useResource<Data>(
  name: string | null,
  load: () => Promise<Data>,
  { poll_ms = POLL_MS, keeps_data = false }: ResourceOptions = {},
): Resource<Data> {
  const [result, setResult] = useState<Resource<Data> & { readonly name?: string }>({});
  const current_revision = useRevision();
  useEffect(() => {
    if (name === null) return undefined;
    let is_current = true;
    let timer: number | undefined;
    const run = async (): Promise<void> => {
      const outcome: Resource<Data> = await load().then(
        (data) => ({ data }),
        (error: Error) => ({ error }),
      );
      if (!is_current) return;
      setResult((old) => ({ name, data: old.name === name ? old.data : undefined, ...outcome }));
      schedule();
    };
    const schedule = (): void => {
      if (poll_ms !== null) timer = setTimeout(() => (document.hidden ? schedule() : run()), poll_ms);
    };
    void run();
    return () => {
      is_current = false;
      clearTimeout(timer);
    };
  }, [name, current_revision]);
  if (result.name === name) return result;
  return keeps_data && name !== null ? { data: result.data } : {};
}

/** Like {@link useResource} without polling. Each load first waits for `pauseMs`, and is skipped if `name` has changed by then. */
export function usePausedResource<Data>(
  name: string,
  load: () => Promise<Data>,
  pauseMs: () => number,
): Resource<Data> {
  const latest = useRef(name);
  latest.current = name;
  const loadAfterPause = async (): Promise<Data> => {
    const pause_ms = pauseMs();
    if (pause_ms > 0) await new Promise((resolve) => setTimeout(resolve, pause_ms));
    if (name !== latest.current) throw new Error('The selection has changed.');
    return load();
  };
  return useResource(name, loadAfterPause, { poll_ms: null });
}

/** Like {@link useResource}, for one GET request. */
export function useGet<Reply>(path: string | null, options?: ResourceOptions): Resource<Reply> {
  return useResource(path, () => request<Reply>('GET', path ?? ''), options);
}
