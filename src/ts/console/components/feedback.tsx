/** Shows what the console is doing or has done: loading, empty and error states, badges and short confirmations. */
import type { ComponentChildren, JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { RequestError } from '../api.js';
import { type Resource, reloadAll } from '../resource.js';
import { SharedState, useShared } from '../shared_state.js';

const TOAST_MS = 6_000;
/** The errors of a feature that this cluster or queue lacks. Trying again does not help. */
const UNAVAILABLE_CODES = ['upgrade_required', 'defined_in_files'];

/** The meaning of a colour. */
export type Tone = 'good' | 'warning' | 'bad' | 'info' | 'neutral';

const toast = new SharedState<{ readonly text: string; readonly is_error: boolean } | null>(null);

/** A short coloured label. */
export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** A message across the width of a view. Screen readers announce a `bad` one at once. */
export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : undefined}>
      {children}
    </div>
  );
}

/** Takes the place of a list that has no entries. */
export function Empty({ title, children }: { title: string; children?: ComponentChildren }): JSX.Element {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children && <p>{children}</p>}
    </div>
  );
}

/** Shows a resource's data, its loading state or its error. Data stays on screen if only a later poll fails. */
export function Loaded<Data>(props: {
  resource: Resource<Data>;
  children: (data: Data) => ComponentChildren;
}): JSX.Element {
  const { data, error } = props.resource;
  if (error instanceof RequestError && error.code.endsWith('_not_found')) {
    return <Empty title="Not found">{error.message}</Empty>;
  }
  if (error instanceof RequestError && UNAVAILABLE_CODES.includes(error.code)) {
    return <Empty title="Not available here">{error.message}</Empty>;
  }
  return (
    <>
      {error !== undefined && (
        <Notice tone="bad">
          <span>
            {error.message} {data !== undefined && 'What you see may be out of date.'}
          </span>
          <button type="button" class="small" onClick={reloadAll}>
            Try again
          </button>
        </Notice>
      )}
      {data !== undefined && props.children(data)}
      {data === undefined && error === undefined && (
        <div class="loading" role="status">
          Loading…
        </div>
      )}
    </>
  );
}

/** Reports the outcome of an action. */
export function announce(text: string, { is_error = false } = {}): void {
  toast.set({ text, is_error });
}

/** Returns the click handler of an action without a dialog. It announces the action's result, and reloads the view. */
export function act(action: () => Promise<string>): (event: MouseEvent) => void {
  return ({ detail: clicks }) => {
    // The second click of a double click could hit the row that has moved under the pointer.
    if (clicks > 1) return;
    action()
      .then(announce, (error: Error) => announce(error.message, { is_error: true }))
      .finally(reloadAll);
  };
}

/** Shows the outcome of the last action. An error stays until the user dismisses it. */
export function Toast(): JSX.Element {
  const current = useShared(toast);
  useEffect(() => {
    const timer = current?.is_error === false ? setTimeout(() => toast.set(null), TOAST_MS) : undefined;
    return () => clearTimeout(timer);
  }, [current]);
  return (
    <div class="toast-area" role="status">
      {current !== null && (
        <div class={current.is_error ? 'toast bad' : 'toast'}>
          {current.text}
          {current.is_error && (
            <button type="button" class="small" onClick={() => toast.set(null)}>
              Dismiss
            </button>
          )}
        </div>
      )}
    </div>
  );
}

/** Copies a text. It is absent on a plain HTTP page beyond loopback, where browsers offer no clipboard. */
export function CopyButton({ text, what }: { text: string; what: string }): JSX.Element | null {
  if (!isSecureContext) return null;
  const copy = (): Promise<void> =>
    navigator.clipboard.writeText(text).then(
      () => announce(`Copied the ${what}.`),
      () => announce('The browser does not allow copying. Select the text instead.', { is_error: true }),
    );
  return (
    <button type="button" class="small" aria-label={`Copy the ${what}`} onClick={copy}>
      Copy
    </button>
  );
}
