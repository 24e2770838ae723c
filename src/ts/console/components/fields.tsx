/** The inputs of forms, and how a form is read. */
import type { JSX } from 'preact';
import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { FieldError } from '../field_error.js';
import { formatTime, TIME_ZONE } from '../format.js';
import { FormErrorContext } from './form_error.js';

/** Returns the text of a form's field by its name. */
export type FieldReader = (name: string) => string;

/** Reads the fields of a form as they are now. */
export function readerOf(form: HTMLFormElement): FieldReader {
  const data = new FormData(form);
  return (name) => String(data.get(name) ?? '');
}

/** Wraps the handler of a form's submit event. */
export function onSubmit(handle: (field: FieldReader) => unknown): (event: JSX.TargetedEvent<HTMLFormElement>) => void {
  return (event) => {
    event.preventDefault();
    handle(readerOf(event.currentTarget));
  };
}

/** Reads the input `name`, whose text becomes a segment of a URL. */
export function nameIn(field: FieldReader): string {
  const name = field('name').trim();
  // The browser would drop such a segment, and send the request to another route.
  if (['', '.', '..'].includes(name)) throw new FieldError('name', 'Enter a name that does not begin with a dot.');
  return name;
}

interface FieldProps {
  readonly label: string;
  readonly hint?: string;
  /** The fields of the request that get the input's value, if they differ from its name. Spaces separate them. */
  readonly api_fields?: string;
}

/** The attributes of an input whose text the browser must not correct or complete. */
export const VERBATIM = { autocomplete: 'off', autocapitalize: 'off', spellcheck: false } as const;

/** A labelled text input. Other attributes go to the input. */
export function Field(props: FieldProps & JSX.InputHTMLAttributes<HTMLInputElement>): JSX.Element {
  const { label, hint, api_fields, ...input } = props;
  const error = useErrorOf(input.name);
  return (
    <label class="field">
      <span>{label}</span>
      <input {...VERBATIM} data-fields={api_fields} aria-invalid={error && true} {...input} />
      {error}
      {hint && <small>{hint}</small>}
    </label>
  );
}

/** An input for a time in the browser's time zone. `new Date` reads its text. */
export function TimeField({
  label,
  name,
  initial,
}: {
  label: string;
  name: string;
  initial: string | number;
}): JSX.Element {
  const hint = `In your time zone, ${TIME_ZONE}.`;
  return (
    <Field
      label={label}
      name={name}
      type="datetime-local"
      step={1}
      defaultValue={formatTime(initial)}
      required
      hint={hint}
    />
  );
}

/** A labelled input for several lines. Other attributes go to the text area. */
export function TextArea(props: FieldProps & JSX.TextareaHTMLAttributes<HTMLTextAreaElement>): JSX.Element {
  const { label, hint, api_fields, ...area } = props;
  const error = useErrorOf(area.name);
  return (
    <label class="field">
      <span>{label}</span>
      <textarea rows={2} spellcheck={false} data-fields={api_fields} aria-invalid={error && true} {...area} />
      {error}
      {hint && <small>{hint}</small>}
    </label>
  );
}

/** A labelled selection. `choices` has the label of each value, and the first is the default. */
export function Choice(props: {
  label: string;
  name: string;
  choices: Readonly<Record<string, string>>;
  initial?: string | undefined;
  onChoose?: (value: string) => void;
}): JSX.Element {
  const choices = Object.entries(props.choices);
  const [value, setValue] = useState(props.initial ?? choices[0]?.[0]);
  const error = useErrorOf(props.name);
  const choose = ({ currentTarget }: JSX.TargetedEvent<HTMLSelectElement>): void => {
    setValue(currentTarget.value);
    props.onChoose?.(currentTarget.value);
  };
  return (
    <label class="field">
      <span>{props.label}</span>
      <select name={props.name} value={value} aria-invalid={error && true} onInput={choose}>
        {choices.map(([each, label]) => (
          <option key={each} value={each}>
            {label}
          </option>
        ))}
      </select>
      {error}
    </label>
  );
}

/** The form's error, if it concerns the input with this name. That input gets the focus. */
export function useErrorOf(name: unknown): JSX.Element | undefined {
  const error = useContext(FormErrorContext);
  const alert = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    alert.current?.closest('form')?.querySelector<HTMLElement>('[aria-invalid=true]')?.focus();
    alert.current?.scrollIntoView({ block: 'nearest' });
  }, [error]);
  if (error?.name === undefined || error.name !== name) return undefined;
  return (
    <small ref={alert} role="alert">
      {error.text}
    </small>
  );
}
