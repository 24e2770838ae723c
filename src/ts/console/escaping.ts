/** Keeps the text of senders from hiding or reordering what an operator reads. */
import { options, type VNode } from 'preact';
import { printableLines } from '../common/text/printable.js';

/** The attributes that people see or hear. The values of form fields and links stay exact. */
const TEXT_ATTRIBUTES = ['title', 'aria-label'];

/** Makes Preact escape control characters and direction marks in all text that it renders, so no view can forget to. */
export function escapeAllText(): void {
  const previous = options.vnode;
  options.vnode = (node: VNode): void => {
    // The properties of a text node are its text.
    const { props }: { props: string | Record<string, unknown> } = node;
    if (typeof props === 'string') {
      Object.assign(node, { props: printableLines(props) });
    } else if (typeof node.type === 'string') {
      for (const name of TEXT_ATTRIBUTES) {
        const value = props[name];
        if (typeof value === 'string') props[name] = printableLines(value);
      }
    }
    previous?.(node);
  };
}
