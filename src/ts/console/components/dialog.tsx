/** Modal dialogs. The browser's own dialog element traps the focus, closes on Escape and returns the focus. */
import type { ComponentChildren, JSX } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { keepFocusInView } from '../focus.js';
import { reloadAll } from '../resource.js';
import { session } from '../session.js';
import { SharedState, useShared } from '../shared_state.js';
import { announce, CopyButton, Notice } from './feedback.js';
import { type FieldReader, onSubmit, readerOf, VERBATIM } from './fields.js';
import { type FormError, FormErrorContext, formErrorOf } from './form_error.js';

const content = new SharedState<JSX.Element | null>(null);

// A dialog belongs to its view, which the browser's Back button leaves.
addEventListener('hashchange', closeDialog);

/** Opens a dialog, or replaces the content of the open one. */
export function openDialog(element: JSX.Element): void {
  content.set(element);
}

/** Closes the dialog, if one is open. */
export function closeDialog(): void {
  content.set(null);
}

/** The one dialog element of the page. Its content must have a heading with the id `dialog-title`. */
export function DialogHost(): JSX.Element {
  const element = useShared(content);
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    if (element === null) dialog.current?.close();
    else if (dialog.current?.open) dialog.current.querySelector('button')?.focus();
    else dialog.current?.showModal();
  }, [element]);
  useEffect(keepFocusInView, []);
  // The close event is queued, so it can arrive after the next dialog has opened.
  const onClose = (): void => void (dialog.current?.open || closeDialog());
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onClose={onClose}>
      {element}
    </dialog>
  );
}

/** Properties of a {@link FormDialog}. */
export interface FormDialogProps {
  readonly title: string;
  /** The label of the submit button. */
  readonly verb: string;
  /** Marks the action as destructive: the user must type this name first. */
  readonly confirm_name?: string | undefined;
  /** Keeps the user from submitting the form. */
  readonly is_waiting?: boolean;
  /** Why the server would refuse the form as it is now. */
  readonly refusal?: Error | undefined;
  /** Is told of each change of a field. */
  readonly onInput?: (field: FieldReader) => void;
  /** Resolves to the text that confirms the action, or to the dialog's next content. */
  readonly submit: (field: FieldReader) => Promise<string | JSX.Element>;
  readonly children: ComponentChildren;
}

/** A form in a dialog. If the action fails, the dialog shows the error and keeps the input. */
export function FormDialog(props: FormDialogProps): JSX.Element {
  const { title, verb, confirm_name, is_waiting = false, refusal, onInput, submit, children } = props;
  const [typed, setTyped] = useState('');
  const [is_busy, setBusy] = useState(false);
  const [error, setError] = useState<FormError>();
  const form = useRef<HTMLFormElement>(null);
  useLayoutEffect(() => {
    if (error !== undefined) form.current?.querySelector('.notice[role=alert]')?.scrollIntoView({ block: 'nearest' });
  }, [error]);
  useLayoutEffect(() => {
    if (refusal === undefined) return undefined;
    const found = formErrorOf(form.current, refusal);
    // The error of a failed action says how far that has come, so it stays.
    setError((old) => old ?? found);
    return () => setError((old) => (old === found ? undefined : old));
  }, [refusal]);
  const can_submit = !is_waiting && (confirm_name === undefined || typed === confirm_name);
  const run = async (field: FieldReader): Promise<void> => {
    if (is_busy || !can_submit) return;
    const [own, user] = [content.value, currentUser()];
    setBusy(true);
    try {
      const result = await submit(field);
      // A result, such as a secret, is only for the user who has asked for it.
      if (user !== currentUser()) return;
      if (typeof result !== 'string') return openDialog(result);
      if (content.value === own) closeDialog();
      announce(result);
    } catch (failure) {
      const found = formErrorOf(form.current, failure);
      // The user may have closed the dialog while the request ran.
      if (content.value === own) setError(found);
      else announce(found.text, { is_error: true });
    } finally {
      setBusy(false);
      reloadAll();
    }
  };
  return (
    <form
      ref={form}
      class="form"
      onSubmit={onSubmit(run)}
      onInput={(event) => onInput?.(readerOf(event.currentTarget))}
    >
      <h2 id="dialog-title">{title}</h2>
      <FormErrorContext.Provider value={error}>{children}</FormErrorContext.Provider>
      {confirm_name !== undefined && (
        <label class="field">
          <span>
            Type <code>{confirm_name}</code> to confirm
          </span>
          <input value={typed} onInput={(event) => setTyped(event.currentTarget.value)} {...VERBATIM} />
        </label>
      )}
      {error !== undefined && error.name === undefined && <Notice tone="bad">{error.text}</Notice>}
      <div class="actions">
        <button type="button" onClick={closeDialog}>
          Cancel
        </button>
        <button
          type="submit"
          class={confirm_name === undefined ? 'primary' : 'destructive'}
          disabled={!can_submit}
          aria-busy={is_busy}
        >
          {verb}
        </button>
      </div>
    </form>
  );
}

function currentUser(): string | undefined {
  const { value } = session;
  return value.state === 'signed_in' ? (value.person?.subject ?? value.key?.id ?? '') : undefined;
}

/** A dialog that only informs. */
export function InfoDialog({ title, children }: { title: string; children: ComponentChildren }): JSX.Element {
  return (
    <div class="form">
      <h2 id="dialog-title">{title}</h2>
      {children}
      <div class="actions">
        <button type="button" class="primary" onClick={closeDialog}>
          Done
        </button>
      </div>
    </div>
  );
}

/** A button that opens a dialog. */
export function DialogButton(
  props: { dialog: JSX.Element } & JSX.ButtonHTMLAttributes<HTMLButtonElement>,
): JSX.Element {
  const { dialog, ...button } = props;
  return <button type="button" onClick={() => openDialog(dialog)} {...button} />;
}

/** Shows a secret that the server reveals only once. */
export function SecretDialog({ title, secret }: { title: string; secret: string }): JSX.Element {
  return (
    <InfoDialog title={title}>
      <p>Store the secret now. The cluster cannot show it again.</p>
      <div class="command">
        <code>{secret}</code>
        <CopyButton text={secret} what="secret" />
      </div>
    </InfoDialog>
  );
}
