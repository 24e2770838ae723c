/** Finds the input that an error concerns, and puts a refusal of the server into the form's words. */
import { createContext } from 'preact';
import { formatDuration } from '../../common/time/duration.js';
import { type Problem, RequestError } from '../api.js';
import { FieldError } from '../field_error.js';
import { sentence } from '../format.js';

/** The error of a form. Without the `name` of an input, it concerns the whole form. */
export interface FormError {
  readonly text: string;
  readonly name?: string;
}

/** Tells the inputs of a form about its error. */
export const FormErrorContext = createContext<FormError | undefined>(undefined);

/** Describes what a form's action has thrown. */
export function formErrorOf(form: HTMLFormElement | null, failure: unknown): FormError {
  const text = failure instanceof Error ? failure.message : String(failure);
  const problem = failure instanceof RequestError ? failure.problem : undefined;
  const field = failure instanceof FieldError ? failure.field : problem?.field;
  const input = field === undefined ? undefined : inputOf(form, field);
  if (input === undefined) return { text };
  const label = input.ariaLabel ?? input.previousElementSibling?.textContent ?? '';
  return { text: (problem && ruleOf(problem, label)) ?? text, name: input.name };
}

/** The server names a whole path, such as `messages[0].delay_ms`. An input stands for that, or for one of its steps. */
function inputOf(form: HTMLFormElement | null, path: string): HTMLInputElement | undefined {
  const inputs = [...(form?.querySelectorAll<HTMLInputElement>('.field [name]') ?? [])];
  const standsFor = ({ name, dataset }: HTMLInputElement, field: string): boolean =>
    name === field || Boolean(dataset['fields']?.split(' ').includes(field));
  return [path, ...path.split(/[.[]/)].flatMap((field) => inputs.filter((input) => standsFor(input, field)))[0];
}

/** The rule that the value has broken, with the input's label as its subject. */
function ruleOf({ field = '', detail, minimum, maximum }: Problem, label: string): string | undefined {
  const format = field.endsWith('_ms') ? formatDuration : String;
  if (minimum !== undefined) return `${label} must be at least ${format(minimum)}.`;
  if (maximum !== undefined) return `${label} must be at most ${format(maximum)}.`;
  return detail.startsWith(`${field} `) ? sentence(label + detail.slice(field.length)) : undefined;
}
