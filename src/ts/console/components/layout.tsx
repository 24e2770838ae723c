/** The building blocks of a view. */
import type { ComponentChildren, JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { formatNumber } from '../format.js';
import { linkTo } from '../router.js';

/** The heading of a view, which also names the browser tab. `children` are its actions. */
export function PageTitle(props: {
  title: string;
  is_queue?: boolean;
  detail?: ComponentChildren;
  children?: ComponentChildren;
}): JSX.Element {
  useEffect(() => {
    document.title = `${props.title} · PhxQueue`;
  }, [props.title]);
  return (
    <div class="page-title">
      <div>
        <h1>
          {props.is_queue && (
            <span class="parent">
              <a href={linkTo('')}>Queues</a> /{' '}
            </span>
          )}
          {props.title}
        </h1>
        {props.detail && <p>{props.detail}</p>}
      </div>
      <div class="actions">{props.children}</div>
    </div>
  );
}

/** A framed section with a heading. */
export function Card(props: {
  title: string;
  badge?: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}): JSX.Element {
  return (
    <section class="card" aria-label={props.title}>
      <div class="card-title">
        <h2>
          {props.title}
          {props.badge}
        </h2>
        <div class="actions">{props.actions}</div>
      </div>
      {props.children}
    </section>
  );
}

/** A link to a view. */
export interface Tab {
  readonly label: string;
  readonly path: string;
  readonly count?: number | undefined;
}

/** A row of links to views. `current` is the path of the one that is shown. */
export function Tabs({ label, tabs, current }: { label: string; tabs: readonly Tab[]; current: string }): JSX.Element {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map((tab) => (
        <a key={tab.path} href={linkTo(tab.path)} aria-current={tab.path === current ? 'page' : undefined}>
          {tab.label} {tab.count ? <span class="badge bad">{formatNumber(tab.count)}</span> : null}
        </a>
      ))}
    </nav>
  );
}

/** A name and its value. */
export type Fact = readonly [string, ComponentChildren];

/** A list of names and values. A fact that is `false` is left out. */
export function Facts({ facts }: { facts: readonly (Fact | false)[] }): JSX.Element {
  return (
    <dl class="facts">
      {facts
        .filter((fact) => fact !== false)
        .map(([name, value], at) => (
          <div key={at}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}
