/** Keeps the current view in the URL's fragment, so that the gateway serves one page and every view has a link. */
import { type Query, withQuery } from './api.js';
import { SharedState } from './shared_state.js';

/** A view: the segments of its path, and its parameters. */
export interface Place {
  readonly path: string;
  readonly segments: readonly string[];
  readonly query: Readonly<Record<string, string>>;
}

/** The current view. */
export const place = new SharedState<Place>(readPlace());
addEventListener('hashchange', () => place.set(readPlace()));

/** The link to a view. */
export function linkTo(path: string, query?: Query): string {
  return withQuery(`#/${path}`, query);
}

/** The link to the current view with some parameters changed. */
export function linkWith(changes: Query): string {
  return linkTo(place.value.path, { ...place.value.query, ...changes });
}

/** Shows a view. With `replace`, the browser's Back button skips the current one. */
export function go(link: string, { replace = false } = {}): void {
  history[replace || link === location.hash ? 'replaceState' : 'pushState'](null, '', link);
  place.set(readPlace());
}

function readPlace(): Place {
  const [, path = '', search] = /^#?\/?([^?]*)(.*)$/.exec(location.hash) ?? [];
  // Names and ids have no characters that need an escape, so the segments are not decoded.
  return { path, segments: path.split('/').filter(Boolean), query: Object.fromEntries(new URLSearchParams(search)) };
}
